//go:build !linux

package proc

import (
	"errors"
	"time"
)

// NewSlowDisk returns an error, because only Linux has seccomp.
func NewSlowDisk(time.Duration) (*SlowDisk, error) {
	return nil, errors.New("delaying syncs needs seccomp, which only Linux has")
}
