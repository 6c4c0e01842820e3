package rafthttp

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// TestProposalsArriveOnce checks that a proposal is not posted again when the connection closes before
// the response, because the peer may have received it. Other messages are retried.
func TestProposalsArriveOnce(t *testing.T) {
	var silent atomic.Bool // read the request, then hang up
	var posted atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.URL.Path != pathRaft {
			http.NotFound(w, r)
			return
		}
		_, _ = io.ReadAll(r.Body)
		posted.Add(1)
		if silent.Load() {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	n := newNode(t, 1, nil)
	n.AddPeer(2, []string{server.URL})
	pipe := n.peer(2).pipe
	post := func(m *pb.Message) int32 {
		// The first request succeeds, so that the second one reuses its connection.
		silent.Store(false)
		pipe.send(heartbeat(1, 2, 0))
		silent.Store(true)
		posted.Store(0)
		pipe.send(m)
		return posted.Load()
	}
	proposal := &pb.Message{
		Type:    pb.MsgProp.Enum(),
		From:    proto.Uint64(1),
		To:      proto.Uint64(2),
		Entries: []*pb.Entry{{Data: []byte("x")}},
	}
	if times := post(proposal); times != 1 {
		t.Errorf("a proposal was posted %d times, want 1", times)
	}
	if times := post(heartbeat(1, 2, 0)); times < 2 {
		t.Errorf("a heartbeat was posted %d times, want at least 2", times)
	}
}
