// Package arch has tests that enforce the architecture: which subsystem may import which, which
// packages may use the disk and the clock, that types keep their configuration private, and
// that every package is documented.
package arch
