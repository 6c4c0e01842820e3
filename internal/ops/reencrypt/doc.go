// Package reencrypt rewrites files whose encryption is outdated while the member keeps serving. A file
// is outdated if it is plaintext although a key is configured, encrypted although --encryption-key is
// plain, or encrypted under a data key that has since been rotated.
//
//	segments of the revision log    rewritten by package space, at its pace
//	checkpoints, sidecars, index    replaced by the next ones
//	raft log                        deleted when a checkpoint has its entries
//
// When no plaintext file is left, the package makes the keyring strict. Plaintext files kept by an
// adoption, a repair or a recovery are counted but left alone; the operator must remove them.
//
// The package also serves keelson.v1.Operations.EncryptionStatus and RotateKeys. Run is its only
// goroutine.
package reencrypt
