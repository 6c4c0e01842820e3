package etcdctl

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"keelson/internal/testing/fakeclock"
)

// slowPast implements the past interface and takes a millisecond to return each key.
type slowPast struct {
	clock *fakeclock.Clock
	left  int
}

func (s *slowPast) keys() keyList                               { return s }
func (s *slowPast) values([]change) ([]*mvccpb.KeyValue, error) { return nil, nil }

func (s *slowPast) first() (*mvccpb.KeyValue, error) {
	if s.left == 0 {
		return nil, nil
	}
	return &mvccpb.KeyValue{Key: []byte("k"), ModRevision: 1}, nil
}

func (s *slowPast) next() {
	s.left--
	s.clock.Advance(time.Millisecond)
}

func TestPutBackProgress(t *testing.T) {
	for keys, want := range map[int]string{4000: "", 12000: "compared 5,000 keys\ncompared 10,000 keys\n"} {
		var stderr strings.Builder
		now := fakeclock.New(time.Unix(1, 0))
		p := putBack{
			c:     &ctl{Process: Process{Stderr: &stderr, Clock: now}},
			flags: &undoFlags{toPrefix: "p"},
			past:  &slowPast{now, keys},
		}
		if err := p.compare(); err != nil || stderr.String() != want {
			t.Errorf("%d keys: compare() printed %q and returned %v, want %q and nil", keys, &stderr, err, want)
		}
	}
}
