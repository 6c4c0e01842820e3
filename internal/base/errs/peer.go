package errs

import "errors"

// ErrOtherHistory means that a member rejected a snapshot because the snapshot lacks writes that the member has.
// It is exchanged only between members, and never reaches a client.
var ErrOtherHistory = errors.New("the snapshot does not continue this member's data")
