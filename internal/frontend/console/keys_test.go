package console

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
)

// sortedKeys is a Cluster that serves ranges. It rejects a range that contains a forbidden key.
type sortedKeys struct {
	Cluster
	keys []string
	may  func(key string) bool
	sent int
}

func (c *sortedKeys) Invoke(_ context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	q, isRange := request.(*pb.RangeRequest)
	if !isRange {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	a := response.(*pb.RangeResponse)
	if len(q.Key)+len(q.RangeEnd) > 2<<20 { // the default limit of a member
		return rpctypes.ErrGRPCRequestTooLarge
	}
	from, _ := slices.BinarySearch(c.keys, string(q.Key))
	for _, key := range c.keys[from:] {
		if !(base.KeyRange{Key: q.Key, End: q.RangeEnd}).Contains([]byte(key)) {
			break
		}
		if !c.may(key) {
			return rpctypes.ErrGRPCPermissionDenied
		}
		a.Count++
		a.More = a.Count > q.Limit
		if !a.More {
			a.Kvs = append(a.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
			c.sent++
		}
	}
	return nil
}

func callOn(c Cluster) *call {
	return &call{session: &session{Login: &Login{User: "ann", Cluster: c}}, now: func() time.Time { return time.Time{} }}
}

// walk opens all groups and pages below a prefix, and checks their counts.
func walk(t *testing.T, x *call, prefix Key) (keys []string) {
	for q := (treeRequest{Prefix: prefix}); ; {
		response, err := tree(t.Context(), x, q)
		if err != nil {
			t.Fatal(err)
		}
		a := response.(*treeResponse)
		for _, row := range a.Rows {
			below := []string{string(row.Path)}
			if row.Group {
				below = walk(t, x, row.Path)
				if len(below) != int(row.Keys) {
					t.Fatalf("row %q reports %d keys, want %d", row.Path, row.Keys, len(below))
				}
			}
			keys = append(keys, below...)
		}
		if len(a.Rows) > treeRows || len(keys)+int(a.More) != int(a.Keys) {
			t.Fatalf("tree of %q = %+v after %d keys, want at most %d rows and counts that add up",
				prefix, a, len(keys), treeRows)
		}
		q.From = a.Next
		if a.More == 0 {
			return keys
		}
	}
}

func TestTreeHasEachReadableKeyOnce(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		word := func(length int) (w string) {
			for range 1 + r.IntN(length) {
				w += string([]byte{"\x00./0ab\xff"[r.IntN(7)]})
			}
			return w
		}
		var granted []base.KeyRange
		var spans []span
		for i := range 1 + r.IntN(12) {
			granted = append(granted, base.PrefixRange([]byte(word(2))))
			spans = append(spans, spanOf(granted[i]))
		}
		c := &sortedKeys{may: func(key string) bool {
			return seed%3 == 0 || slices.ContainsFunc(granted, func(r base.KeyRange) bool { return r.Contains([]byte(key)) })
		}}
		for range 1000 {
			c.keys = append(c.keys, word(6))
		}
		slices.Sort(c.keys)
		c.keys = slices.Compact(c.keys)
		x := callOn(c)
		x.readable.Store(&readable{spans: merge(spans)})
		if got, want := walk(
			t,
			x,
			"",
		), slices.DeleteFunc(
			c.keys,
			func(key string) bool { return !c.may(key) },
		); !slices.Equal(
			got,
			want,
		) {
			t.Fatalf("seed %d: %d keys, want %d", seed, len(got), len(want))
		}
	}
}

func TestTreeWithHugeKeys(t *testing.T) {
	huge := strings.Repeat("x", 1_400_000)
	c := &sortedKeys{may: func(string) bool { return true }}
	c.keys = []string{"/" + huge + "/a", "/a/" + huge, "/registry/" + huge + "/b/c", huge + "/", "z"}
	slices.Sort(c.keys)
	got := walk(t, callOn(c), "")
	if !slices.Equal(got, c.keys) {
		t.Errorf("walking the tree found %d keys, want all %d in order", len(got), len(c.keys))
	}
	_, err := tree(t.Context(), callOn(c), treeRequest{Prefix: kubernetesPrefix, Kinds: true})
	if err != nil {
		t.Errorf("tree by kinds: %v, want no error", err)
	}
}

func TestTreeSkipsGroups(t *testing.T) {
	c := &sortedKeys{may: func(string) bool { return true }}
	for _, kind := range []string{"example.com/shops", "minions", "services/specs"} {
		for i := range 1000 {
			c.keys = append(c.keys, fmt.Sprintf("/registry/%s/%03d", kind, i))
		}
	}
	a, err := tree(t.Context(), callOn(c), treeRequest{Prefix: kubernetesPrefix, Kinds: true})
	want := "[{/registry/example.com/shops/ example.com/shops true 1000} {/registry/minions/ nodes true 1000} " +
		"{/registry/services/specs/ services true 1000}]"
	if err != nil || fmt.Sprint(a.(*treeResponse).Rows) != want || c.sent > 3*seekKeys {
		t.Errorf("tree = %v, %v after reading %d keys; want rows %s after at most %d",
			a, err, c.sent, want, 3*seekKeys)
	}
}

func FuzzKeyText(f *testing.F) {
	for _, key := range []string{"", "größe", `\x41`, `\`, "\x00\xff\u202e\ufffd\n"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		var back Key
		text, _ := Key(key).MarshalText()
		if back.UnmarshalText(text) != nil || string(back) != key ||
			strings.ContainsFunc(string(text), func(r rune) bool { return !strconv.IsPrint(r) }) {
			t.Errorf("key %q was encoded as %q and decoded as %q, want printable text and the same key",
				key, text, back)
		}
	})
}

func TestSecretsAreHiddenInEveryFormat(t *testing.T) {
	const secret = `{"apiVersion":"v1","kind":"Secret","metadata":{},"data":{"a":"ZZZZZZZZ"}}`
	for _, value := range []string{secret, "k8s\x00ZZZZZZZZ", "ZZZZZZZZ"} {
		kv := &mvccpb.KeyValue{Key: []byte("/registry/secrets/a/b"), Value: []byte(value)}
		for _, format := range []string{"yaml", "json", "text", "hex"} {
			for _, asked := range []bool{false, true} {
				if v, err := show(
					kv,
					valueOptions{Format: format, Secret: asked},
				); err != nil ||
					strings.Contains(v.Text+v.Note, "ZZZZ") != asked {
					t.Errorf("show(%q) as %s with Secret=%v = %q, %v; want the secret only on request",
						value, format, asked, v.Text, err)
				}
			}
		}
		if name, _ := new(Console).nameChange(&mvccpb.KeyValue{}, kv); name != "Changed" {
			t.Errorf("nameChange = %q, want \"Changed\"", name)
		}
	}
}

func TestNamesOfChanges(t *testing.T) {
	for _, c := range [][3]string{
		{"blue", "red", "blue → red"},
		{"\x00", "\x00\x00", "1 → 2 bytes"},
		{
			`{"metadata":{"generation":1},"spec":{"replicas":3},"status":{"a":1}}`,
			`{"metadata":{"generation":2},"spec":{"replicas":5},"status":{"a":2}}`,
			"replicas 3 → 5",
		},
		{
			`[{"image":"images.example.com/shop/cart:1.0"}]`,
			`[{"image":"images.example.com/shop/cart:1.1"}]`,
			"image …1.0 → …1.1",
		},
		{`{"b":[],"c":{}}`, `{"a":1,"b":[1],"c":[]}`, "a added, 2 more"},
		{`{"n":9007199254740992}`, `{"n":9007199254740993}`, "n 9007199254740992 → 9007199254740993"},
	} {
		if got, _ := new(
			Console,
		).nameChange(
			&mvccpb.KeyValue{Value: []byte(c[0])},
			&mvccpb.KeyValue{Value: []byte(c[1])},
		); got != c[2] {
			t.Errorf("got %s, want %s", got, c[2])
		}
	}
}

func TestBatchesAreBounded(t *testing.T) {
	var b batcher
	for i := range 1000 {
		b.add(
			&pb.WatchResponse{Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{Key: make([]byte, 5000), ModRevision: int64(i)}}}},
		)
	}
	next, _ := b.take()
	if last := next.Events[len(next.Events)-1]; next.Count != 1000 || len(next.Events) != batchEvents ||
		last.Revision != 999 ||
		len(last.Key) != maxListedKey {
		t.Errorf("the batch has %d of %d events, up to revision %d; want %d of 1000, up to 999, with truncated keys",
			len(next.Events), next.Count, last.Revision, batchEvents)
	}
}

func TestIndentationIsBounded(t *testing.T) {
	for _, depth := range []int{1, 60, 9000} {
		value := strings.Repeat("[", depth) + strings.Repeat("0,", 200_000) + "0" + strings.Repeat("]", depth)
		if v, err := show(
			&mvccpb.KeyValue{Value: []byte(value)},
			valueOptions{Format: "json"},
		); err != nil ||
			v.Text != value {
			t.Errorf("depth %d: show returned %d bytes as %s, %v; want the value unchanged",
				depth, len(v.Text), v.Format, err)
		}
	}
}
