// Package clock gives access to the time. No other package may call time.Now or create timers.
// The process uses Real, tests and the simulator a clock of internal/testing/fakeclock. Long work
// shares its processor with a Yielder. The package has no goroutine and no files.
package clock
