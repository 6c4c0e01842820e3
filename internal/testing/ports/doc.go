// Package ports reserves TCP ports on 127.0.0.1 for servers that a test will start or restart later.
//
// The ports lie below the ephemeral range, so the kernel never assigns them to another socket. Test
// binaries that run concurrently exclude each other by binding the UDP port with the same number.
package ports
