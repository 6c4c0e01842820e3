package jsongateway

import (
	"bufio"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"keelson/internal/server/caller"
)

// announcing is a server stream that announces the size of each message before sending it.
type announcing struct {
	grpc.ServerStream
	size int
}

func (s announcing) SendMsg(m any) error {
	announcement := new(pb.WatchResponse)
	announcement.ProtoReflect().SetUnknown(caller.Announcement(s.size))
	if err := s.ServerStream.SendMsg(announcement); err != nil {
		return err
	}
	return s.ServerStream.SendMsg(m)
}

// TestStreamWaitsForMemory checks that an announced message waits for memory and releases it once sent.
func TestStreamWaitsForMemory(t *testing.T) {
	_, g, url := newTestGateway(
		t,
		grpc.StreamInterceptor(
			func(impl any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
				if _, ok := caller.FromContext(ss.Context()).Metadata(caller.MetaAnnounceSizes); ok {
					ss = announcing{ss, 1 << 30}
				}
				return handle(impl, ss)
			},
		),
	)
	huge := g.budget.hugeResponses
	held := fill(t, huge)
	line := make(chan string, 1)
	go func() {
		resp, err := http.Post(url+"/v3/watch", "application/json", strings.NewReader(`{"create_request":{"watch_id":3}}`))
		if err != nil {
			line <- err.Error()
			return
		}
		defer resp.Body.Close()
		text, _ := bufio.NewReader(resp.Body).ReadString('\n')
		line <- text
	}()
	awaitPool(t, huge, "the message waits", func() bool { return huge.waiting == 1 })
	held.release()
	if got := <-line; !strings.Contains(got, `"created":true`) {
		t.Errorf("first line = %q, want a response that the watch was created", got)
	}
	fill(t, huge) // nothing has leaked
}
