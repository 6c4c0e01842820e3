// Package vfstest tests the contract of vfs.FS. All implementations must pass: the real disk,
// memfs.Mem and memfs.Faulty. Tests of power loss use memfs.Mem directly.
package vfstest
