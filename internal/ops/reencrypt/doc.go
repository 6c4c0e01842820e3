// Package reencrypt writes files again whose encryption is outdated, while the member serves. Such a
// file is plaintext although there is a key, encrypted although --encryption-key is plain, or encrypted
// under a data key that was rotated.
//
//	segments of the revision log    rewritten by package space, at its pace
//	checkpoints, sidecars, index    replaced by the next ones
//	raft log                        deleted when a checkpoint has its entries
//
// Files that an adoption or a repair has kept are plaintext and stay: the operator removes them.
//
// The package also serves keelson.v1.Operations.EncryptionStatus and RotateKeys. Run is its only
// goroutine.
package reencrypt
