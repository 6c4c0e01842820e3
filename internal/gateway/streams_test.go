package gateway

import (
	"bufio"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"keelson/internal/caller"
	"keelson/internal/testing/fakeclock"
)

// announcing announces each message.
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

// TestStreamWaitsForMemory: an announced message waits for its budget, and frees it when it is sent.
func TestStreamWaitsForMemory(t *testing.T) {
	_, g, url := newTestGateway(t, grpc.StreamInterceptor(func(impl any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if _, ok := caller.FromContext(ss.Context()).Metadata(caller.MetaAnnounceSizes); ok {
			ss = announcing{ss, 1 << 30}
		}
		return handle(impl, ss)
	}))
	huge := &g.budget.streamedHuge
	if !huge.TryAcquire(1) {
		t.Fatal("no budget")
	}
	line := make(chan string, 1)
	go func() {
		answer, err := http.Post(url+"/v3/watch", "application/json", strings.NewReader(`{"create_request":{"watch_id":3}}`))
		if err != nil {
			line <- err.Error()
			return
		}
		defer answer.Body.Close()
		text, _ := bufio.NewReader(answer.Body).ReadString('\n')
		line <- text
	}()
	for huge.waiting.Load() == 0 {
		if runtime.Gosched(); len(line) > 0 {
			t.Fatalf("received without budget: %s", <-line)
		}
	}
	huge.Release(1)
	if got := <-line; !strings.Contains(got, `"created":true`) {
		t.Errorf("got %s", got)
	}
	if err := huge.Acquire(t.Context(), g.budget.total); err != nil {
		t.Error(err)
	}
}

// TestSlowReaderMakesWay: the pieces of a message extend its deadline only while no stream waits.
func TestSlowReaderMakesWay(t *testing.T) {
	clk := fakeclock.New(time.Unix(100, 0))
	b := &body{budget: newBudget(clk, 1000), from: &connection{streamed: semaphore.NewWeighted(1000)}}
	if err := b.awaitStreamed(t.Context(), 100); err != nil {
		t.Fatal(err)
	}
	clk.Advance(time.Second)
	for waiting, want := range []time.Duration{stallTime, stallTime - time.Second} {
		b.budget.streamed.waiting.Store(int64(waiting))
		if got := b.writeDeadline().Sub(clk.Now()); got != want {
			t.Errorf("%d wait: %v are left, want %v", waiting, got, want)
		}
	}
}
