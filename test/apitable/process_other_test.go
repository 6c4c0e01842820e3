//go:build !linux

package apitable

import "syscall"

func dieWithParent() *syscall.SysProcAttr { return nil }
