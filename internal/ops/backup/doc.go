// Package backup reads and writes backup repositories. Nothing in it needs a running member. The format is
// described in docs/reference/format/backup.md, and the reasons for it in ADR 10.
//
// A repository has one directory for each generation. A generation consists of bases (full backups), each at
// one [Position], and log files, each of which leads from one Position to another.
//
// # Main types
//
//	Store       objects in a directory or an S3 bucket
//	Key         signs and encrypts objects, or verifies and decrypts them
//	Repository  a Store with a Key; the entry point for everything below
//	Catalog     the generations in a repository, with their authenticated files, gaps and problems
//	Writer      adds to one generation, merges its log files and applies the retention policy
//	Point       a restore point, which Repository.Resolve finds for a Selector
//	State       the data at a Point, which Repository.Open fetches
//	Digester    computes the digest of the live keys, on the member and again during a restore
//
// # Guarantees
//
//   - Open returns exactly the keys that the generation had at the point's revision, or an error.
//   - With a Key, no byte from the store is parsed or decrypted into a result before its signature or hash has
//     been checked, and no object is deleted that the key has not authenticated.
//   - Memory use is bounded by three parts of an upload, the largest record, the leases and users, and 20 to 40
//     bytes per key.
//
// # Out of scope
//
// Scheduling, comparison with other members and metrics are up to the caller. There is no locking, so two
// members may write to one generation at the same time.
//
// # Goroutines
//
// An upload uses one goroutine and a listing uses several. All of them end before the call returns.
package backup
