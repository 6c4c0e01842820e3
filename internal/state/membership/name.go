package membership

// ValidName returns name as the cluster stores it. etcd 3.5 and 3.6 accept a --name that is not valid
// UTF-8 and save it as JSON, which replaces each invalid byte with U+FFFD. We replace them in the same
// way, but immediately, because our protobuf encoder rejects such a string.
func ValidName(name string) string { return string([]rune(name)) }
