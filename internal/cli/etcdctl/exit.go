package etcdctl

import (
	"errors"
	"fmt"
)

// Exit codes. Scripts depend on them.
const (
	exitOK          = 0
	exitError       = 1   // the request failed or timed out, or the command line could not be parsed
	exitConnection  = 2   // the client could not be created, or a lease query failed
	exitInput       = 3   // invalid input on stdin
	exitUnsupported = 4   // unsupported value of a flag
	exitInterrupted = 5   // the server canceled a watch, or a snapshot could not be saved
	exitExists      = 6   // cluster init or cluster recover found a cluster that it did not create
	exitArguments   = 128 // wrong arguments, unusable TLS files
)

// failure is an error with an exit code. A nil err means that the command has printed the error.
type failure struct {
	code int
	err  error
}

func (f *failure) Error() string {
	if f.err == nil {
		return fmt.Sprintf("exit code %d", f.code)
	}
	return f.err.Error()
}

func (f *failure) Unwrap() error { return f.err }

func fail(code int, err error) error { return &failure{code: code, err: err} }

func failf(code int, format string, args ...any) error {
	return &failure{code: code, err: fmt.Errorf(format, args...)}
}

// badArguments returns the error for a wrong number or kind of arguments.
func badArguments(format string, args ...any) error { return failf(exitArguments, format, args...) }

// silent returns an error that only sets the exit code.
func silent(code int) error { return &failure{code: code} }

// asFailure returns err as a failure. An error that has no exit code gets exitError.
func asFailure(err error) *failure {
	var f *failure
	if errors.As(err, &f) {
		return f
	}
	return &failure{code: exitError, err: err}
}
