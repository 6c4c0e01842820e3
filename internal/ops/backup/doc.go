// Package backup reads and writes backup repositories: docs/reference/format/backup.md. Nothing here needs a
// running member.
//
// # Job
//
//	Store       objects in a directory or an S3 bucket
//	Repository  writes bases and log files, merges log files, deletes
//	Catalog     bases, log files and gaps, derived from the names of objects
//	Retention   what can be deleted
//	Reader      finds the state at a revision or time, and fetches it as the content of a database file
//
// # Promises
//
//   - A base without a manifest is no backup. So the caller verifies the base between WriteBase and
//     WriteManifest.
//   - Everything is compressed and encrypted before it reaches the Store. A Repository has public
//     keys only.
//   - Memory is bounded: three parts of an upload, the largest record, the leases and users, and 16
//     bytes per key for a base.
//   - A missing, short or damaged object is an error that names it.
//
// # Left to others
//
// The schedule, the comparison with other members, the pace and metrics. There are no locks: two
// members may write to a repository at the same time.
//
// # Goroutines
//
// One for each upload, until the upload ends.
package backup
