//go:build !linux

package console

import "syscall"

func dieWithParent() *syscall.SysProcAttr { return nil }
