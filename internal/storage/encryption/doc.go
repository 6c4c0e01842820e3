// Package encryption encrypts the files of a data directory. The on-disk format is described in
// docs/reference/format/encryption.md.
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
// # Guarantees
//
//   - The header of each file contains the number of its data key, so there is no separate list
//     that could be wrong.
//   - The cipher is AES-256-GCM with random nonces, so it is safe to rewrite the same position
//     after a crash, and any modified byte is detected.
//   - A missing key, a wrong key and corruption produce different errors. Corruption is detected
//     without a key, because the checksums cover the ciphertext.
//   - Once the data directory is fully encrypted, plaintext files are rejected; see Keys.Strict.
//
// A nil *Keys writes plaintext and cannot read encrypted files. The package starts no goroutines.
package encryption
