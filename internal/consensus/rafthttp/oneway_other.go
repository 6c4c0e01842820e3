//go:build !linux && !darwin && !windows

package rafthttp

import (
	"errors"
	"time"
)

func setRetransmissionLimit(uintptr, time.Duration) error { return errors.ErrUnsupported }
