package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// writeTimeout is the timeout for one attempt. It keeps the writer from waiting forever for a member that
	// stopped during the request.
	writeTimeout = 3 * time.Second
	// writePause is the pause between two writes.
	writePause = 5 * time.Millisecond
)

// writer is a client that writes one key after the other. After Unavailable or a timeout it retries
// with the same key and value. Every other error is a failed write.
type writer struct {
	client  *clientv3.Client
	prefix  string // prefix of the writer's keys
	cancel  context.CancelFunc
	stopped chan struct{}

	// These fields are read only after the stopped channel is closed.
	written, retried int
	longest          time.Duration // longest gap between two acknowledged writes
	failed           error
	acknowledged     map[string]int64 // revisions by key
}

// startWriter starts a writer with a client of its own.
func startWriter(c *clientv3.Client, prefix string) *writer {
	ctx, cancel := context.WithCancel(context.Background())
	w := &writer{client: c, prefix: prefix, cancel: cancel, stopped: make(chan struct{}), acknowledged: map[string]int64{}}
	go w.loop(ctx)
	return w
}

func (w *writer) loop(ctx context.Context) {
	defer close(w.stopped)
	last := time.Now()
	pause := time.NewTicker(writePause)
	defer pause.Stop()
	for ctx.Err() == nil {
		key := fmt.Sprintf("%s%08d", w.prefix, w.written)
		try, cancel := context.WithTimeout(ctx, writeTimeout)
		r, err := w.client.Put(try, key, key, clientv3.WithPrevKV())
		cancel()
		switch code := status.Code(fromClient(err)); {
		case err == nil:
			w.longest, last = max(w.longest, time.Since(last)), time.Now()
			w.written++
			w.acknowledged[key] = r.Header.Revision
			if r.PrevKv != nil { // an earlier attempt wrote the key but got no response
				w.acknowledged[key] = r.PrevKv.CreateRevision
			}
		case ctx.Err() != nil:
			return
		case code == codes.Unavailable || code == codes.DeadlineExceeded || try.Err() != nil:
			w.retried++
		default:
			w.failed = fmt.Errorf("write %d: %w", w.written, err)
			return
		}
		<-pause.C
	}
}

func (w *writer) halt() {
	w.cancel()
	<-w.stopped
	w.client.Close()
}

// stop stops the writer, and checks that no write failed and that every acknowledged write is present.
func (w *writer) stop(t *testing.T) {
	t.Helper()
	w.cancel()
	<-w.stopped
	defer w.client.Close()
	if w.failed != nil {
		t.Fatalf("the background writer failed: %v", w.failed)
	}
	r, err := w.client.Get(testContext(t), w.prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		t.Fatal(err)
	}
	// There may be one more key than was acknowledged, because this method does not wait for the last
	// response.
	if r.Count < int64(w.written) || r.Count > int64(w.written)+1 || w.written == 0 {
		t.Fatalf("%d writes were acknowledged, %d are there", w.written, r.Count)
	}
	for i := range w.written {
		if want := fmt.Sprintf("%s%08d", w.prefix, i); string(r.Kvs[i].Key) != want {
			t.Fatalf("%s was acknowledged and is not there", want)
		}
	}
	t.Logf(
		"%d writes, %d tried again, longest time without one %v",
		w.written,
		w.retried,
		w.longest.Round(time.Millisecond),
	)
}
