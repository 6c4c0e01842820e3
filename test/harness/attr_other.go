//go:build !linux

package harness

import "syscall"

// DieWithParent returns nil, because the harness ties a child's life to its parent's only on Linux.
func DieWithParent() *syscall.SysProcAttr { return nil }
