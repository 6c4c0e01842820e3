package errs

// Advice is an error that prevents startup, together with instructions for the operator.
type Advice struct {
	// Err is written to the log. It often uses etcd's wording, which scripts search for.
	Err error
	// Cause explains the error. It is empty if Err needs no explanation.
	Cause string
	// Next is what the operator should do.
	Next string
}

func (a *Advice) Error() string { return a.Err.Error() }

func (a *Advice) Unwrap() error { return a.Err }
