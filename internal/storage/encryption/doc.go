// Package encryption encrypts the files of a data directory. docs/reference/format/encryption.md has the
// bytes.
//
//	outer key              --wraps-->        data key             --HKDF, salt of the file-->  key of a file
//	(package keyring)                        (Keys)                                            (FileKey)
//
// # Two kinds of files
//
//   - Files that are written once from start to end: checkpoints, the index file,
//     received databases. FS encrypts them transparently.
//   - Logs, which are appended to and read at random: segments of the revision log and of the
//     raft log. Their packages encrypt each record with a FileKey and keep an Info at the start
//     of each file.
//
// # Promises
//
//   - The header of each file has the number of its data key. There is no separate list that could
//     be wrong.
//   - The cipher is AES-256-GCM with random nonces. So it is safe to write the same position again
//     after a crash, and every changed byte is found.
//   - A missing key, a wrong key and damage are different errors. Damage is found without a key,
//     by checksums over the encrypted bytes.
//
// A nil *Keys writes plaintext and reads no encrypted file. The package has no goroutine.
package encryption
