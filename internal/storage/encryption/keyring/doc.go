// Package keyring manages the data keys that package encryption uses. They are stored wrapped with an
// outer key, which is kept outside the data directory. The on-disk format is described in
// docs/reference/format/encryption.md.
//
//	--encryption-key             member/keyring            encryption.Keys
//	outer keys  (Sources)  --->  wrapped data keys  --->   data keys in memory
//
// # Guarantees
//
//   - Without --encryption-key and without a keyring nothing is written, and Open returns nil.
//   - Before any file uses a data key, the key is durable in the keyring and has been unwrapped once,
//     to prove that the member will be able to restart.
//   - All data keys are wrapped with the same outer key. When the outer key changes, they are all
//     rewrapped.
//   - The source of the outer key is required only at startup, because a running member has its data
//     keys in memory.
//   - A strict keyring, which makes readers reject plaintext files, cannot be edited into one that
//     accepts them, or be mixed with the data keys of another keyring, without the outer key.
//   - No error, log line or file ever contains an unwrapped key.
//
// # The caller's responsibilities
//
// The caller holds the data directory's lock, starts Run (the only goroutine), and calls Forget and
// MakeStrict. Each encrypted checkpoint contains a copy of the keyring, so the caller should take a
// checkpoint soon after a change to keep the newest copy complete.
package keyring
