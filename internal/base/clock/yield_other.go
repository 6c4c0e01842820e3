//go:build !linux

package clock

func yieldThread() {}
