// Package keyring keeps the data keys of a member. They are wrapped with an outer key, which is not in
// the data directory. Package encryption uses the data keys. docs/reference/format/encryption.md has the bytes.
//
//	--encryption-key             member/keyring            encryption.Keys
//	outer keys  (Sources)  --->  wrapped data keys  --->   data keys in memory
//
// # Promises
//
//   - Without --encryption-key and without a keyring nothing is written, and Open returns nil.
//   - A data key is durable in the keyring before a file uses it. It was also unwrapped once, to prove
//     that the next start can do so.
//   - All data keys are wrapped with the same outer key. When the outer key changes, all are wrapped
//     again.
//   - A running member does not need the source of the outer key: it has its data keys in memory. Only
//     a start needs the source.
//   - No error, log line or file has a key that is not wrapped.
//
// # Left to others
//
// The caller holds the lock of the data directory. It starts Run, the only goroutine, and calls
// Forget. Each encrypted checkpoint has a copy of the keyring. The caller takes a checkpoint soon after
// a change, so that the newest copy is complete.
package keyring
