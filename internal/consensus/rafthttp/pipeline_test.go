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

// TestProposalsArriveOnce: when a connection ends before an answer, the peer may
// have had what was posted. A proposal is not posted again, other messages are.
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
		// The first is answered, so that the second finds a used connection.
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
		t.Errorf("a proposal was posted %d times", times)
	}
	if times := post(heartbeat(1, 2, 0)); times < 2 {
		t.Errorf("a heartbeat was posted %d times", times)
	}
}
