package diagnosis

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
)

// fakeEtcd is a connection to one of three etcd members, which m1 leads.
type fakeEtcd struct {
	grpc.ClientConnInterface
	id      uint64
	learner bool
	errors  []string
}

func (f fakeEtcd) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	header := &pb.ResponseHeader{ClusterId: 0xc1, MemberId: f.id, Revision: 42}
	switch reply := reply.(type) {
	case *pb.MemberListResponse:
		if f.learner {
			return status.Error(codes.FailedPrecondition, "etcdserver: rpc not supported for learner")
		}
		reply.Header = header
		for _, m := range healthy(3).Members {
			reply.Members = append(reply.Members,
				&pb.Member{ID: m.GetId(), Name: m.GetName(), PeerURLs: m.GetPeerUrls(), ClientURLs: m.GetClientUrls()})
		}
	case *pb.StatusResponse:
		reply.Header, reply.Leader, reply.RaftTerm, reply.RaftAppliedIndex = header, 1, 2, 50_000
		reply.Errors = f.errors
	default:
		return status.Error(codes.Unimplemented, "unknown service")
	}
	return nil
}

func TestGather(t *testing.T) {
	// The hosts respond with a survey or a fakeEtcd.
	type hosts map[string]any
	from := func(id uint64, s survey) survey { return s.with(func(s survey) { s.MemberId = id }) }
	for name, c := range map[string]struct {
		endpoints string
		hosts     hosts
		asked     string
		want      string // the outline or the error
	}{
		"one endpoint is enough": {"h1", hosts{"h1": healthy(3)}, "h1", "healthy: " + allServing},
		"a dead endpoint is asked once": {
			"h3 h1", hosts{"h1": healthy(3).lose(3, refused, brief)}, "h1 h3", "degraded: serving, serving, down; member_down",
		},
		"both sides of a partition": {
			"h3", hosts{
				"h1": healthy(3).lose(3, timedOut, long),
				"h3": from(3, healthy(3).isolate(3, long).unreported(1, timedOut).unreported(2, timedOut)),
			}, "h1 h2 h3", "degraded: serving, serving, cut off; partition",
		},
		"etcd": {
			"h2", hosts{"h1": fakeEtcd{id: 1}, "h2": fakeEtcd{id: 2}, "h3": fakeEtcd{id: 3, learner: true}},
			"h1 h2 h3", "healthy: " + allServing,
		},
		"etcd with a dead member and an alarm": {
			"h1", hosts{"h1": fakeEtcd{id: 1}, "h2": fakeEtcd{id: 2, errors: []string{"memberID:2 alarm:NOSPACE "}}},
			"h1 h2 h3", "stopped: serving, serving, unchecked; quota_full, unknown",
		},
		"mixed, through etcd": {
			"h2", hosts{"h1": healthy(3).lose(3, refused, brief).unreported(2, notAsked), "h2": fakeEtcd{id: 2}},
			"h1 h2 h3", "degraded: serving, serving, down; member_down",
		},
		"a foreign endpoint": {
			"h1 h9", hosts{"h1": healthy(3), "h9": healthy(1).with(func(s survey) { s.ClusterId = 0xc2 })},
			"h1 h9", "degraded: " + allServing + "; other_cluster",
		},
		"another cluster at an advertised URL": {
			"h1", hosts{
				"h1": healthy(3).lose(3, refused, brief), "h3": healthy(3).with(func(s survey) { s.ClusterId = 0xc2 }),
			}, "h1 h3", "degraded: serving, serving, down; member_down",
		},
		"a machine without a member": {
			"h9 h1", hosts{"h1": healthy(3), "h9": survey{&keelsonv1.SurveyResponse{}}}, "h1 h9", "healthy: " + allServing,
		},
		"only a learner": {
			"h3", hosts{"h3": fakeEtcd{id: 3, learner: true}}, "h3", "no endpoint has returned the list of members",
		},
		"no response": {"h1 h2", nil, "h1 h2", "h1 is down\nh2 is down"},
	} {
		var mu sync.Mutex
		var asked []string
		ask := func(ctx context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
			host := strings.TrimSuffix(strings.TrimPrefix(endpoint, "http://"), ":2379")
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, host)
			switch response := c.hosts[host].(type) {
			case survey:
				return proto.CloneOf(response.SurveyResponse), nil
			case fakeEtcd:
				return AskGRPC(ctx, response)
			}
			return nil, errors.New(host + " is down")
		}
		s, err := Gather(t.Context(), strings.Fields(strings.ReplaceAll(c.endpoints+" ", " ", ":2379 ")), ask)
		got := outline(Diagnose(s, testNow))
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: the result is %q, want %q", name, got, c.want)
		}
		slices.Sort(asked)
		if got := strings.Join(asked, " "); got != c.asked {
			t.Errorf("%s: Gather asked %q, want %q", name, got, c.asked)
		}
	}
}

// TestGatherThroughRemovedMember asks m3, which is cut off and has not learned that it was removed.
func TestGatherThroughRemovedMember(t *testing.T) {
	ask := func(_ context.Context, endpoint string) (*keelsonv1.SurveyResponse, error) {
		if endpoint != "h3" {
			return healthy(2).each(func(r *keelsonv1.MemberReport) { r.AppliedIndex++ }).SurveyResponse, nil
		}
		s := healthy(3).isolate(3, long).unreported(1, notAsked).unreported(2, notAsked)
		s.MemberId = 3
		return s.SurveyResponse, nil
	}
	s, err := Gather(t.Context(), []string{"h3"}, ask)
	if err != nil {
		t.Fatal(err)
	}
	d := Diagnose(s, testNow)
	if len(d.Members) != 2 || !d.Writable || len(d.Problems) != 1 || d.Problems[0].Kind != MemberRemoved {
		t.Errorf("the diagnosis has %d members and the problems %+v, want a writable cluster of 2 with only %s",
			len(d.Members), d.Problems, MemberRemoved)
	}
}
