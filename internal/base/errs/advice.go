package errs

// Advice is an error that prevents a start, with instructions for the operator.
type Advice struct {
	// Err is for the log. It often has the text of etcd, which scripts search for.
	Err error
	// Cause explains the error; empty means that its text is enough.
	Cause string
	// Next is what the operator should do.
	Next string
}

func (a *Advice) Error() string { return a.Err.Error() }

func (a *Advice) Unwrap() error { return a.Err }
