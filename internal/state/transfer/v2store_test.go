package transfer

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestMembershipData checks that the dump contains everything that etcd 3.6 reads.
func TestMembershipData(t *testing.T) {
	n := ahead(t)
	s, release := n.state()
	defer release()
	b, err := MembershipData(s)
	must(t, err)
	var dump struct {
		Root       v2Node
		WatcherHub struct {
			EventHistory struct {
				Queue struct {
					Events   []any
					Capacity int
				}
			}
		}
		CurrentVersion int
	}
	must(t, json.Unmarshal(b, &dump))
	value := func(path string) string {
		at := &dump.Root
		for part := range strings.SplitSeq(path, "/") {
			at = at.Children[part]
			if at == nil {
				t.Fatalf("%s is missing in %s", path, b)
			}
		}
		if at.Path != "/"+path {
			t.Errorf("node %s has path %s, want its own name after a slash", path, at.Path)
		}
		return at.Value
	}
	for path, want := range map[string]string{
		"0/members/1/raftAttributes": `{"peerURLs":["http://m1:2380"]}`,
		"0/members/1/attributes":     `{"name":"one","clientURLs":["http://m1:2379"]}`,
		"0/members/3/raftAttributes": `{"peerURLs":["http://m3:2380"],"isLearner":true}`,
		"0/removed_members/63":       "",
		"0/version":                  "3.7.0",
		"1":                          "",
	} {
		if got := value(path); got != want {
			t.Errorf("%s is %s, want %s", path, got, want)
		}
	}
	if len(dump.Root.Children["0"].Children["members"].Children) != 3 ||
		dump.Root.Children["0"].Children["members"].Children["2"].Children["attributes"] != nil {
		t.Error("members without client URLs have no attributes")
	}
	if q := dump.WatcherHub.EventHistory.Queue; len(q.Events) != q.Capacity || dump.CurrentVersion != 2 {
		t.Errorf("got %d event slots, want %d; got version %d, want 2", len(q.Events), q.Capacity, dump.CurrentVersion)
	}
}
