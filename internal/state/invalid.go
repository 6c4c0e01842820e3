package state

import (
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// InvalidEntryError means that a committed entry cannot be applied because of its content. The
// entry passed its checksum and every member has the same bytes, so the disk is not the cause.
type InvalidEntryError struct{ Err error }

func (e *InvalidEntryError) Error() string {
	return e.Err.Error() + "; the disk is not at fault: the entry was written by a version that this one does not " +
		"support, so run the version that the other members run, and report the entry"
}

func (e *InvalidEntryError) Unwrap() error { return e.Err }

// invalid returns err as an *InvalidEntryError, or nil if err is nil.
func invalid(err error) error {
	if err == nil {
		return nil
	}
	return &InvalidEntryError{err}
}

// unmarshal decodes the request into a generated message.
func (a *apply) unmarshal(m proto.Message) error { return invalid(wire.UnmarshalLenient(a.body, m)) }

// unmarshalWire decodes the request with the UnmarshalWire method of its type.
func (a *apply) unmarshalWire(decode func([]byte) error) error {
	if decode(a.body) == nil {
		return nil
	}
	cleaned, err := wire.DropUnknownFields(a.kind, a.body)
	if err != nil {
		return invalid(err)
	}
	return invalid(decode(cleaned))
}
