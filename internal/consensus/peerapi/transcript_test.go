package peerapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

// record makes the test record the expected responses from etcd. It needs a single-member cluster
// with the peer URL http://127.0.0.1:21380, the client URL http://127.0.0.1:21379 and the name
// "default". Lease 7 must have just been granted with a TTL of 600 s, the keys "a" and "b" (value "1")
// must be attached to it, and the store must be compacted at revision 2.
var record = flag.String("record", "", "host:port of the peer URL of an etcd to record the expected responses from")

// The member that the transcript was recorded from.
const (
	recordedID      = base.MemberID(7616583982444832909)
	recordedCluster = base.ClusterID(0x31c6e9f19e0fb0d9)
	zeros           = "zeros:" // prefix of a body that consists of the given number of zero bytes
)

// requests are lines "METHOD path [Header: value] [body]"; a body in backquotes
// is escaped as in Go.
func requests() []string {
	var all []string
	for _, path := range []string{pathMembers, pathVersion, pathLeases, pathLeaseInternal, pathHashKV, pathPromote + "1",
		pathDowngrade} {
		for _, method := range []string{"GET", "POST", "PUT", "HEAD", "DELETE", "OPTIONS"} {
			if path == pathLeaseInternal && method == "POST" { // etcd drops the connection
				continue
			}
			all = append(all, method+" "+path)
		}
	}
	for _, path := range []string{"/", "/members/", "/members/x", "/members?x=1", "//members", "/version/", "/leases/x",
		"/metrics", "/health", "/nope"} {
		all = append(all, "GET "+path)
	}
	all = append(all, "POST /leases/x", "POST /leases/")
	for _, id := range []string{"", "abc", "0", "-1", "+1", "18446744073709551615", "18446744073709551616", "1/2",
		"a%20b", "7616583982444832909"} {
		all = append(all, "POST "+pathPromote+id)
	}
	for _, body := range []string{
		`{}`, `{`, `null`, `[]`, `{"revision":1}`, `{"Revision":1}`, `{"revision":"1"}`, `{"revision":100}`,
		`{"revision":1.5}`,
		`{"revision":1}x`, `{"revision":9223372036854775808}`, `{"foo":1}`,
	} {
		all = append(all, "GET "+pathHashKV+" "+body)
	}
	all = append(
		all,
		"GET "+pathHashKV+" X-Etcd-Cluster-ID:1 {}",
		"GET "+pathHashKV+" x-etcd-cluster-id:31c6e9f19e0fb0d9 {}",
	)
	for _, body := range []string{"`\\b\\a`", "`\\b\\b`", "`\\b`", "`\\x12\\x01x`", zeros + "65536", zeros + "65537"} {
		all = append(all, "POST "+pathLeases+" "+body)
	}
	for _, body := range []string{"`\\n\\x02\\b\\a`", "`\\n\\x04\\b\\a\\x10\\x01`", "`\\x12\\x00\\n\\x02\\b\\a`",
		"`\\n\\x02\\b\\a\\n\\x02\\x10\\x01`", "`\\n\\x00`", "`\\n\\x02\\b\\b`", "`\\n\\x05\\b`", "`\\b`", zeros + "65537"} {
		all = append(all, "POST "+pathLeaseInternal+" "+body)
	}
	return all
}

// exchange sends one request line over its own connection and returns the raw response
// without its date.
func exchange(t *testing.T, addr, line string) string {
	t.Helper()
	fields := strings.Fields(line)
	method, path, rest := fields[0], fields[1], fields[2:]
	var head, body string
	for _, f := range rest {
		switch count, isZeros := strings.CutPrefix(f, zeros); {
		case isZeros:
			var n int
			fmt.Sscan(count, &n)
			body = string(make([]byte, n))
		case strings.HasPrefix(f, "`"):
			body = unquote(t, f)
		case f[0] == '{' || f[0] == '[' || f == "null":
			body = f
		default:
			head += f + "\r\n"
		}
	}
	var d net.Dialer
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n%s\r\n%s", method, path, len(body), head, body)
	return readResponse(t, line, bufio.NewReader(conn))
}

// readResponse reads one response up to its stated length, not up to the end of
// the connection, which etcd keeps open for seconds.
func readResponse(t *testing.T, line string, r *bufio.Reader) string {
	t.Helper()
	var out strings.Builder
	length := 0
	for {
		l, err := r.ReadString('\n')
		if err != nil {
			t.Fatalf("reading the response to %s: %v after %q", line, err, out.String())
		}
		fmt.Sscanf(l, "Content-Length: %d", &length)
		if !strings.HasPrefix(l, "Date: ") {
			out.WriteString(l)
		}
		if l == "\r\n" {
			break
		}
	}
	if strings.HasPrefix(line, "HEAD") {
		length = 0
	}
	if _, err := io.CopyN(&out, r, int64(length)); err != nil {
		t.Fatalf("reading the body of the response to %s: %v", line, err)
	}
	return out.String()
}

func unquote(t *testing.T, s string) string {
	t.Helper()
	var out string
	if _, err := fmt.Sscanf(`"`+strings.Trim(s, "`")+`"`, "%q", &out); err != nil {
		t.Fatalf("unquoting %s: %v", s, err)
	}
	return out
}

// TestTranscript compares every response, including its headers, with etcd 3.7.1's.
func TestTranscript(t *testing.T) {
	path := filepath.Join("testdata", "etcd-3.7.1.txt")
	if *record != "" {
		var out bytes.Buffer
		for _, line := range requests() {
			fmt.Fprintf(&out, "%s\n%q\n", line, exchange(t, *record, line))
		}
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(NewHandler(recordedMember{}, nil, zap.NewNop()))
	defer server.Close()
	sc := bufio.NewScanner(bytes.NewReader(want))
	for _, line := range requests() {
		if !sc.Scan() || sc.Text() != line || !sc.Scan() {
			t.Fatalf("the transcript does not have %q next: record it again", line)
		}
		got := fmt.Sprintf("%q", exchange(t, server.Listener.Addr().String(), line))
		if strings.Contains(line, pathVersion) { // the only header that etcd does not send
			got = strings.Replace(got, config.VersionHeader+": "+config.KeelsonVersion+`\r\n`, "", 1)
		}
		if got != sc.Text() {
			t.Errorf("%s\n got  %s\n want %s", line, got, sc.Text())
		}
	}
}

// recordedMember responds like the etcd member in the transcript.
type recordedMember struct{}

func (recordedMember) Record(rev base.Revision) ([]byte, error) {
	if rev.Main != 2 {
		return nil, revlog.ErrNotFound
	}
	return revlog.AppendRecord(
		nil,
		&revlog.Record{Meta: revlog.Meta{Rev: rev, Key: []byte("a")}, KV: []byte("value")},
	), nil
}

func (recordedMember) Digests(context.Context) (DigestReply, error) {
	return DigestReply{Known: true, Points: []Digest{{Index: 7, Sum: 1<<64 - 1}}}, nil
}

func (recordedMember) ClusterID() base.ClusterID { return recordedCluster }

func (recordedMember) Context() context.Context { return context.Background() }

func (recordedMember) Members() []membership.Member {
	return []membership.Member{
		{
			ID:         recordedID,
			PeerURLs:   []string{"http://127.0.0.1:21380"},
			Name:       "default",
			ClientURLs: []string{"http://127.0.0.1:21379"},
		},
	}
}

func (recordedMember) Versions() (server, cluster, storage string) { return "3.7.1", "3.7.0", "3.7.0" }

func (recordedMember) PromoteMember(_ context.Context, id uint64, _ string) ([]membership.Member, error) {
	if id == uint64(recordedID) {
		return nil, errs.ErrMemberNotLearner
	}
	return nil, errs.ErrMemberNotFound
}

func (recordedMember) HashKV(_ context.Context, rev int64) (HashKVReply, error) {
	switch {
	case rev > 3:
		return HashKVReply{}, errs.ErrFutureRev
	case rev == 1:
		return HashKVReply{}, errs.ErrCompacted
	}
	return HashKVReply{Revision: 3, Hash: 218506979, CompactRevision: 2, HashRevision: 3}, nil
}

func (recordedMember) RenewLeaseHere(_ context.Context, id base.LeaseID) (int64, error) {
	if id != 7 {
		return 0, errs.ErrLeaseNotFound
	}
	return 600, nil
}

func (recordedMember) RenewLeasesHere(_ context.Context, ids []base.LeaseID) ([]int64, error) {
	ttls := make([]int64, len(ids))
	for i, id := range ids {
		ttls[i] = map[base.LeaseID]int64{7: 600, -9: RenewalPending}[id]
	}
	return ttls, nil
}

func (recordedMember) LeaseTimeToLiveHere(_ context.Context, id base.LeaseID, keys bool) (LeaseTTLReply, error) {
	if id != 7 {
		return LeaseTTLReply{}, errs.ErrLeaseNotFound
	}
	r := LeaseTTLReply{ID: 7, TTL: 599, GrantedTTL: 600}
	if keys {
		r.Keys = [][]byte{[]byte("a"), []byte("b")}
	}
	return r, nil
}

func (recordedMember) DowngradeEnabled(context.Context) (bool, error) { return false, nil }

// failingMember fails every request with err.
type failingMember struct {
	recordedMember
	err error
}

func (m failingMember) Members() []membership.Member       { return nil }
func (m failingMember) Versions() (string, string, string) { return "3.7.1", "", "" }
func (m failingMember) PromoteMember(context.Context, uint64, string) ([]membership.Member, error) {
	return nil, m.err
}
func (m failingMember) HashKV(context.Context, int64) (HashKVReply, error) {
	return HashKVReply{}, m.err
}
func (m failingMember) RenewLeaseHere(context.Context, base.LeaseID) (int64, error) {
	return 0, m.err
}
func (m failingMember) LeaseTimeToLiveHere(context.Context, base.LeaseID, bool) (LeaseTTLReply, error) {
	return LeaseTTLReply{}, m.err
}
func (m failingMember) DowngradeEnabled(context.Context) (bool, error) { return false, m.err }

// TestRejections checks the status and text with which each of a member's errors is sent.
func TestRejections(t *testing.T) {
	plain := errors.New("disk on fire")
	for _, row := range []struct {
		err    error
		line   string
		status string
		body   string
	}{
		{nil, "GET /members", "200 OK", "null\n"},
		{nil, "GET /version", "200 OK", `{"etcdserver":"3.7.1","etcdcluster":"not_decided","storage":"unknown"}`},
		{errs.ErrTimeout, "GET /downgrade/enabled", "500 Internal Server Error",
			"failed linearized read: etcdserver: request timed out\n"},
		{errs.ErrLearnerNotReady, "POST /members/promote/5", "412 Precondition Failed",
			"etcdserver: can only promote a learner member which is in sync with leader\n"},
		{errs.ErrMemberNotLearner, "POST /members/promote/5", "412 Precondition Failed",
			"membership: can only promote a learner member\n"},
		{errs.ErrPermissionDenied, "POST /members/promote/5", "500 Internal Server Error",
			`{"message":"Internal Server Error"}`},
		{plain, "POST /members/promote/5", "500 Internal Server Error", `{"message":"Internal Server Error"}`},
		{fmt.Errorf("wrapped: %w", errs.ErrCompacted), "GET /members/hashkv {}", "400 Bad Request",
			"mvcc: required revision has been compacted\n"},
		{plain, "GET /members/hashkv {}", "400 Bad Request", "disk on fire\n"},
		{nil, "GET /members/hashkv " + zeros + "65537", "413 Request Entity Too Large", "request body too large\n"},
		{errs.ErrNotPrimaryLessor, "POST /leases", "400 Bad Request", "not a primary lessor\n"},
		{errs.ErrTimeoutWaitAppliedIndex, "POST /leases", "408 Request Timeout",
			"waiting for node to catch up its applied index has timed out\n"},
		{plain, "POST /leases", "400 Bad Request", "disk on fire\n"},
		{errs.ErrNotPrimaryLessor, "POST /leases/internal `\\n\\x00`", "500 Internal Server Error", "not a primary lessor\n"},
		{errs.ErrTimeoutWaitAppliedIndex, "POST /leases/internal `\\n\\x00`", "408 Request Timeout",
			"waiting for node to catch up its applied index has timed out\n"},
		{nil, "POST /leases/internal", "400 Bad Request", "error unmarshalling request\n"},
		{nil, "GET /raft", "404 Not Found", "404 page not found\n"},
	} {
		server := httptest.NewServer(NewHandler(failingMember{err: row.err}, nil, zap.NewNop()))
		got := exchange(t, server.Listener.Addr().String(), row.line)
		server.Close()
		head, body, _ := strings.Cut(got, "\r\n\r\n")
		if status, _, _ := strings.Cut(head, "\r\n"); status != "HTTP/1.1 "+row.status || body != row.body {
			t.Errorf("%s with %v: %s %q, want %s %q", row.line, row.err, status, body, row.status, row.body)
		}
	}
}
