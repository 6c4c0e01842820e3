// Package fakeclock provides a clock for tests whose time moves only when the test advances it.
package fakeclock
