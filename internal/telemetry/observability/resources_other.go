//go:build !linux

package observability

func residentBytes() int64 { return 0 }
