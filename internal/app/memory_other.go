//go:build !linux

package app

import "errors"

// lockMemory always returns an error, so that operators do not assume that memory is locked.
func lockMemory() error {
	return errors.New("memory-mlock: locking memory is only supported on Linux")
}
