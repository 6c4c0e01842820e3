// Command mutants checks whether the tests find bugs (mutation testing). It makes a copy of the
// source, adds one realistic bug after the other, and runs the tests that should fail.
// docs/develop/testing.md describes how to use it and how to add a bug.
//
//	bugs/*.diff   the bugs
//	parse.go      reads them
//	main.go       selects bugs, runs the tests, and reports
package main
