package observability

// DescriptorLimit returns the documented maximum number of handles. Windows has no configurable limit.
func DescriptorLimit() (uint64, error) { return 1 << 24, nil }
