package errs

import (
	"errors"
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/status"
)

// TestTextsAreUnique checks that no two errors share a text, because clients recognize errors by text.
func TestTextsAreUnique(t *testing.T) {
	seen := map[string]bool{}
	for _, e := range All() {
		if seen[e.Text] {
			t.Errorf("two errors say %q", e.Text)
		}
		seen[e.Text] = true
	}
}

// TestOfficialClientKnowsEveryText compares our table of errors with the client library's.
func TestOfficialClientKnowsEveryText(t *testing.T) {
	unknown := map[*Error]bool{
		ErrInvalidClientAPIVersion: true, ErrWatchCanceled: true, ErrPermissionNotGiven: true,
		ErrTimeoutWaitAppliedIndex: true, ErrCanceled: true, ErrDeadlineExceeded: true,
		ErrPasswordNotAllowed: true, ErrVerifyOnlyKey: true, ErrPasswordTooLong: true,
		ErrProposalDropped: true, ErrNotPrimaryLessor: true, ErrTransferTooLong: true,
		ErrUnknownMethod: true, ErrStreamSort: true, ErrStreamFilter: true,
		ErrRawCanceled: true, ErrRawDeadline: true, ErrAuthBeingSetUp: true, ErrAuthSetByFile: true,
	}
	for _, e := range All() {
		_, known := rpctypes.Error(status.Error(2, e.Text)).(rpctypes.EtcdError)
		if known == unknown[e] {
			t.Errorf("%q: known to the etcd client = %v, want %v", e.Text, known, !known)
		}
	}
}

func TestIsThroughWrapping(t *testing.T) {
	err := fmt.Errorf("range [a, b): %w", ErrCompacted)
	if !errors.Is(err, ErrCompacted) || errors.Is(err, ErrFutureRev) {
		t.Fatalf("errors.Is does not tell %v apart", err)
	}
}
