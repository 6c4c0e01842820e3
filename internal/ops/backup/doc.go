// Package backup reads and writes backup repositories, whose format is described in
// docs/reference/format/backup.md. A repository holds bases (full backups) and log files (the changes
// between them). Nothing in this package needs a running member.
//
// # Main types
//
//	Store       objects in a directory or an S3 bucket
//	Repository  writes bases and log files, merges log files, deletes
//	Catalog     bases, log files and gaps, derived from the names of objects
//	Retention   what can be deleted
//	Reader      finds the state at a revision or time, and fetches it as the content of a database file
//
// # Guarantees
//
//   - A base without a manifest does not count as a backup, so the caller can verify the base between
//     WriteBase and WriteManifest.
//   - Everything is compressed and encrypted before it reaches the Store. A Repository has public
//     keys only.
//   - Memory is bounded: three parts of an upload, the largest record, the leases and users, and 16
//     bytes per key for a base.
//   - If an object is missing, truncated or damaged, the error names the object.
//
// # Out of scope
//
// Scheduling, comparison with other members, rate limiting and metrics are up to the caller. There is
// no locking, so two members may write to a repository at the same time.
//
// # Goroutines
//
// One for each upload, until the upload ends.
package backup
