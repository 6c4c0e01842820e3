package app

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/frontend/console"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/survey"
	"keelson/internal/telemetry/observability"
)

// restart starts a closed node again on the same disk, and does not wait until it is ready.
func (n *servingNode) restart(t *testing.T) {
	out := n.out
	out.Rand = rand.New(rand.NewPCG(2, uint64(n.MemberID())))
	out.Metrics = observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{Clock: clock.Real{}})
	node, err := StartNode(t.Context(), n.cfg, out)
	must(t, err)
	t.Cleanup(node.Close)
	n.Node = node
}

// surveyAs returns the status and body of a request for control.SurveyPath. The user may be empty.
func (n *servingNode) surveyAs(t *testing.T, user, password string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, n.url+control.SurveyPath, nil)
	must(t, err)
	req.Close = true
	if user != "" {
		req.SetBasicAuth(user, password)
	}
	resp, err := (&http.Client{Timeout: patience}).Do(req)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	return resp.StatusCode, string(body)
}

// One member is enough to see the whole cluster, with the caller's permissions, and even without a majority.
func TestSurveyAndRelay(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	nodes := startServingNodes(t, 2)
	first, other := nodes[0], uint64(nodes[1].MemberID())
	anonymous := connect(t, first.url)
	for _, name := range []string{"root", "ann"} {
		_, err := anonymous.UserAdd(ctx, name, "secret")
		must(t, err)
	}
	_, err := anonymous.UserGrantRole(ctx, "root", "root")
	must(t, err)
	_, err = anonymous.AuthEnable(ctx)
	must(t, err)
	pollUntil(ctx, t, "authentication on both members", nodeHasAuth(nodes[1]))
	login := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{
			Endpoints: []string{first.url}, Username: user, Password: "secret", Logger: zap.NewNop(),
		})
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	root, ann := login("root").ActiveConnection(), login("ann").ActiveConnection()

	s, err := keelsonv1.NewOperationsClient(ann).Survey(ctx, &keelsonv1.SurveyRequest{})
	if err != nil || len(s.GetMembers()) != 2 {
		t.Fatalf("Survey as ann: got %v, %v, want two members", s, err)
	}
	for _, m := range s.GetMembers() {
		// A very busy machine can exceed the time limit.
		if m.GetReport().GetMemberId() != m.GetId() && m.GetReach() != keelsonv1.SurveyedMember_TIMED_OUT {
			t.Errorf("Survey as ann: got %v, want that member's report", m)
		}
	}
	_, err = keelsonv1.NewOperationsClient(anonymous.ActiveConnection()).Survey(ctx, &keelsonv1.SurveyRequest{})
	if err == nil {
		t.Error("Survey without a user: got no error, want one")
	}
	peerPort := &servingNode{url: first.cfg.Listen.Peer[0].String()}
	if code, body := peerPort.call(t, survey.ReportPath, ""); code != http.StatusNotFound {
		t.Errorf("the report for a stranger: got %d %s, want 404", code, body)
	}

	st, err := pb.NewMaintenanceClient(console.Through(root, other)).Status(ctx, &pb.StatusRequest{})
	if err != nil || st.GetHeader().GetMemberId() != other {
		t.Errorf("a relayed Status: got %v, %v, want the status of member %x", st, err, other)
	}
	_, err = keelsonv1.NewOperationsClient(console.Through(ann, other)).Top(ctx, &keelsonv1.TopRequest{})
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("a relayed Top as ann: got %v, want PermissionDenied", err)
	}
	for _, method := range []string{keelsonv1.Operations_Relay_FullMethodName, pb.KV_Range_FullMethodName} {
		_, err = keelsonv1.NewOperationsClient(root).Relay(ctx, &keelsonv1.RelayRequest{MemberId: other, Method: method})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("relaying %s: got %v, want InvalidArgument", method, err)
		}
	}

	nodes[1].Close()
	first.Close()
	first.restart(t)
	pollUntil(ctx, t, "the replay of the log", first.member.surveys.Replayed)
	for _, c := range []struct {
		user, password string
		code           int
		text           string
	}{
		{"", "", http.StatusUnauthorized, "denied"},
		{"ann", "wrong", http.StatusUnauthorized, "denied"},
		{"ann", "secret", http.StatusOK, `"starting":true`},
	} {
		if code, body := first.surveyAs(t, c.user, c.password); code != c.code || !strings.Contains(body, c.text) {
			t.Errorf("the survey as %q:%q: got %d %s, want %d with %s", c.user, c.password, code, body, c.code, c.text)
		}
	}
	for path, wantCluster := range map[string]bool{"/readyz": false, "/readyz?verbose": true} {
		code, body := first.call(t, path, "")
		if code != http.StatusServiceUnavailable || !strings.HasPrefix(body, "waiting for a majority") ||
			strings.Contains(body, "\n[!]cluster: ") != wantCluster {
			t.Errorf("%s: got %d %q, want 503, the reason, and cluster lines: %v", path, code, body, wantCluster)
		}
	}
	nodes[1].restart(t)
	if code, body := first.call(t, "/version", ""); code != http.StatusOK || !isClosed(first.member.Ready()) {
		t.Errorf("/version: got %d %s, want it to wait until the member is ready and then succeed", code, body)
	}
}

func nodeHasAuth(n *servingNode) func() bool {
	return func() bool { return n.member.r.machine.Auth.View().Enabled() }
}
