//go:build !linux

package proc

// DeviceWritten is supported only on Linux. On other systems it always returns false.
func DeviceWritten(string) (bytes int64, ok bool) { return 0, false }
