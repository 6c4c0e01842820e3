// Package errs has every error that a client can receive, with its gRPC code and exact text.
// Packages return these values, wrapped if the log needs more context. The RPC layer finds them
// with errors.As and sends code and text unchanged, because clients recognise errors by their
// text. Advice is for errors that prevent a start. The package imports nothing.
package errs
