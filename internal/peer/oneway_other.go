//go:build !linux && !darwin && !windows

package peer

import (
	"errors"
	"time"
)

func setRetransmissionLimit(uintptr, time.Duration) error { return errors.ErrUnsupported }
