// Package clock abstracts the passage of time. No other package may call time.Now or create timers.
// Production code uses Real, while tests and the simulator use internal/testing/fakeclock. Align makes
// tickers fire together, and long-running work shares its CPU through a Yielder. The package keeps no
// goroutines and uses no files.
package clock
