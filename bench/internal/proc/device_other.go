//go:build !linux

package proc

// DeviceWritten is known only on Linux.
func DeviceWritten(string) (bytes int64, ok bool) { return 0, false }
