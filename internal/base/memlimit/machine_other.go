//go:build !linux && !darwin && !windows

package memlimit

import "errors"

func machineBytes() (int64, error) { return 0, errors.ErrUnsupported }
