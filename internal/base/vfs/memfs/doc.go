// Package memfs provides simulated disks. Mem is an in-memory disk on which a simulated power failure
// loses or damages unsynced data. Faulty wraps another disk and injects errors.
//
// Package embed uses a Mem for members without a data directory.
package memfs
