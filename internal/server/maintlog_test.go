package server

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestLinesHaveEtcdsFields checks that log lines have etcd's field names, because tools search for them.
func TestLinesHaveEtcdsFields(t *testing.T) {
	f, lines := observed(t, func(c *Config) {
		c.Name, c.ClientURLs = "m1", []string{"http://a:1", "http://b:2"}
	})
	for range 3 {
		must(t, f.put(&pb.PutRequest{Key: []byte("k"), Value: []byte("v")}))
	}
	fr, err := f.Compact(t.Context(), compaction(t, f.revision()))
	must(t, err)
	fr.Free()
	_, err = f.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{})
	must(t, err)
	published := one(t, lines, "published local member to cluster through raft")
	if got := published["local-member-attributes"]; got != "{Name:m1 ClientURLs:[http://a:1 http://b:2]}" {
		t.Errorf("local-member-attributes = %v, want name m1 and both client URLs", got)
	}
	sizes := []string{"current-db-size-bytes", "current-db-size", "current-db-size-in-use-bytes", "current-db-size-in-use"}
	one(t, lines, "starting defragment")
	one(t, lines, "finished defragment")
	for msg, more := range map[string][]string{
		"finished scheduled compaction": {"compact-revision", "took", "number-of-keys-compacted"},
		"defragmenting":                 {"path"},
		"finished defragmenting directory": {
			"path", "took", "current-db-size-bytes-diff", "current-db-size-in-use-bytes-diff",
		},
	} {
		fields := one(t, lines, msg)
		for _, name := range slices.Concat(sizes, more) {
			if _, ok := fields[name]; !ok {
				t.Errorf("log line %q has no field %q: %v", msg, name, fields)
			}
		}
	}
	if n := one(t, lines, "finished scheduled compaction")["number-of-keys-compacted"]; n != int64(2) {
		t.Errorf("number-of-keys-compacted = %v, want 2", n)
	}
}
