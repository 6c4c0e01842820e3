// Package errs defines the errors that a client can receive, each with its gRPC code and exact text.
// Other packages return these values, wrapped if the log needs more context. The RPC layer finds them
// with errors.As and sends the code and text unchanged, because clients recognize errors by their
// text. Advice is for errors that prevent startup. The package has no imports.
package errs
