// Package memfs has disks for tests. Mem is a disk in memory: a simulated loss of power loses or
// damages data that is not synced. Faulty makes calls of another disk fail.
//
// Package embed uses a Mem for members without a data directory.
package memfs
