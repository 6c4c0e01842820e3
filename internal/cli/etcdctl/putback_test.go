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

func (s *slowPast) keys() keyList                        { return s }
func (s *slowPast) unchanged(_, _ *mvccpb.KeyValue) bool { return false }

func (s *slowPast) values(keys [][]byte) ([]*mvccpb.KeyValue, error) {
	return make([]*mvccpb.KeyValue, len(keys)), nil
}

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
		}
		if err := p.compare(&slowPast{now, keys}); err != nil || stderr.String() != want {
			t.Errorf("%d keys: compare() printed %q and returned %v, want %q and nil", keys, &stderr, err, want)
		}
	}
}

func TestNamespaceKeys(t *testing.T) {
	n, err := newNamespace("registry/", "shop")
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{
		"/registry/namespaces/shop":                 true,
		"/registry/pods/shop/web":                   true,
		"/registry/services/specs/shop/web":         true,
		"/registry/services/endpoints/shop/web":     true,
		"/registry/example.com/widgets/shop/w":      true,
		"/registry/events/shop/web.1":               false,
		"/registry/namespaces/shop2":                false,
		"/registry/pods/shop2/web":                  false,
		"/registry/pods/other/shop":                 false,
		"/registry/clusterroles/shop":               false,
		"/registry/services/specs/other/shop":       false,
		"/registry/example.com/clusterwidgets/shop": false,
		"/registry/example.com/shop/cluster-scoped": false,
		"/registry/example.com/shop/other/w":        false,
		"/registry2/pods/shop/web":                  false,
	} {
		if got := n.contains([]byte(key)); got != want {
			t.Errorf("contains(%s) = %v, want %v", key, got, want)
		}
	}
}

func TestMemoryBudget(t *testing.T) {
	var held memoryBudget
	kv := &mvccpb.KeyValue{Value: make([]byte, 1<<20-keyOverhead)}
	for i := range maxHeldBytes >> 20 {
		if err := held.take(kv); err != nil {
			t.Fatalf("value %d: %v, want it to fit", i, err)
		}
	}
	if held.take(kv) == nil {
		t.Error("a value beyond the limit was accepted")
	}
}
