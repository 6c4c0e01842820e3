// Package socket reads and writes sockets without waking other threads.
//
// When requests arrive one at a time, waking threads costs more CPU time than serving the requests. The package avoids
// two such wake-ups (docs/internals/adr/0017-fewer-wake-ups.md):
//
//   - A goroutine that must not block normally hands its output to a writer goroutine. With a Writer it writes the
//     output itself, even through TLS, and wakes the other goroutine only if the socket is full.
//   - Go's ordinary system calls wake the runtime's monitor thread, in case they block. Calls on a nonblocking socket
//     never block, so on Linux the connections of Wrap do not announce them to the runtime.
//
// On Windows, Wrap leaves sockets as they are and NewWriter returns nil for them.
package socket
