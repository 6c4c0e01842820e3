package usage

import (
	"bytes"
	"math"
	"testing"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

// FuzzTally checks that the names of groups are printable, however keys are grouped.
func FuzzTally(f *testing.F) {
	for _, key := range []string{"/registry/\xff/x", "/registry/a.\x1b/\x00/x", "/registry/pods/\u009b/x", "\xff", "/"} {
		f.Add([]byte(key), uint8(0), "", int32(0))
		f.Add([]byte(key), uint8(3), "\xff", int32(2))
	}
	f.Fuzz(func(t *testing.T, key []byte, prefixBytes uint8, delimiter string, depth int32) {
		prefix := key[:min(len(key), int(prefixBytes))]
		for _, r := range []*keelsonv1.UsageRequest{
			{Prefix: prefix, Delimiter: delimiter, Depth: depth},
			{Prefix: prefix, ByNamespace: true},
			{Prefix: prefix, KubernetesPrefix: delimiter},
			{Prefix: prefix, LargestKeys: 1},
		} {
			tally := New(r)
			tally.Add(key, Sizes{Live: 1, Versions: 1})
			var got keelsonv1.UsageResponse
			tally.Fill(&got)
			if len(got.Groups) != 1 || !safetext.IsPrintable(got.Groups[0].Name) {
				t.Errorf("key %q, request %v: got %v, want one group with a printable name", key, r, got.Groups)
			}
		}
	})
}

// TestHugeDepth would run for hours if the work for a key grew with the depth rather than with the key.
func TestHugeDepth(t *testing.T) {
	g := NewGrouping(&keelsonv1.UsageRequest{Depth: math.MaxInt32})
	key := []byte("/a/b/c")
	for range 10_000 {
		got := g.Name(key)
		if !bytes.Equal(got, key) {
			t.Fatalf("got the group %q, want %q", got, key)
		}
	}
}
