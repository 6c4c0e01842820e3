package rafthttp

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// pipeline sends each message as a POST, several at a time, so their order may change. Its
// goroutines run only while there are messages.
type pipeline struct {
	t        *Transport
	ctx      context.Context
	id       base.MemberID
	urls     *urlPicker
	activity *activity
	q        *queue
	posters  struct {
		sync.Mutex
		n int
	}
}

// maxPosters limits the concurrent POST requests to one peer.
const maxPosters = 4

// postAllowance is the time allowed for each mebibyte of a POST, on top of the dial, write and read timeouts.
const postAllowance = time.Second

func newPipeline(t *Transport, ctx context.Context, id base.MemberID, urls *urlPicker, a *activity) *pipeline {
	return &pipeline{t: t, ctx: ctx, id: id, urls: urls, activity: a,
		q: newQueue(pipelineMessages, t.cfg.QueueBytes/4, true)}
}

// put queues a message and starts a poster if necessary.
func (l *pipeline) put(m *pb.Message) outcome {
	what := l.q.put(m)
	if what != queued {
		return what
	}
	l.posters.Lock()
	defer l.posters.Unlock()
	if l.posters.n < maxPosters && l.t.spawn("peer-pipeline", l.run) {
		l.posters.n++
	}
	return queued
}

// run posts messages until the queue is empty.
func (l *pipeline) run() {
	var one [1]*pb.Message
	for {
		msgs := l.q.take(one[:0], 1, 1)
		if len(msgs) == 0 || l.ctx.Err() != nil {
			if l.leave() {
				return
			}
			continue
		}
		l.t.cfg.Guard.Run("peer pipeline", func() { l.send(msgs[0]) })
		l.q.release(msgs...)
	}
}

// leave ends a poster, unless another message was queued meanwhile.
func (l *pipeline) leave() bool {
	l.posters.Lock()
	defer l.posters.Unlock()
	l.q.mu.Lock()
	defer l.q.mu.Unlock()
	if len(l.q.mu.msgs) > 0 && l.ctx.Err() == nil {
		return false
	}
	l.posters.n--
	return true
}

// send posts one message and reports the result.
func (l *pipeline) send(m *pb.Message) {
	body, err := proto.Marshal(m)
	if err == nil {
		err = l.post(body, m.GetType() != pb.MsgProp)
	}
	switch {
	case err == nil:
		l.activity.succeeded()
		l.t.cfg.Metrics.BytesSent(l.id, len(body))
	case l.ctx.Err() == nil:
		l.activity.failed(fmt.Errorf("failed to write %s on pipeline (%w)", l.id, err))
		l.t.cfg.Metrics.SendFailed(l.id)
		l.t.cfg.Raft.Unreachable(l.id)
	}
}

// post sends one message. If a reused connection closes without a response, the HTTP client retries a
// repeatable request, even though the peer may have received it. Raft tolerates duplicates, except for
// proposals: a duplicate proposal becomes a second entry, which would undo any writes in between.
func (l *pipeline) post(body []byte, repeatable bool) error {
	t := l.t
	limit := t.cfg.DialTimeout + t.cfg.WriteTimeout + t.cfg.ReadTimeout + time.Duration(len(body)>>20)*postAllowance
	ctx, cancel := context.WithTimeout(l.ctx, limit)
	defer cancel()
	u := l.urls.pick()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, at(u, pathRaft), bytes.NewReader(body))
	if err != nil {
		l.urls.failed(u)
		return err
	}
	t.setHeaders(req.Header)
	req.Header.Set("Content-Type", "application/protobuf")
	if repeatable {
		req.Header["X-Idempotency-Key"] = nil // net/http sees this header but does not send it
	}
	resp, err := t.pipelines.RoundTrip(req)
	if err != nil {
		l.urls.failed(u)
		return err
	}
	defer resp.Body.Close()
	if err := t.checkResponse(l.id, resp); err != nil {
		l.urls.failed(u)
		return err
	}
	return nil
}

// checkResponse returns the error, if any, in the response to a POST. A 403 is an ordinary failure: it does not
// mean that this member was removed.
func (t *Transport) checkResponse(id base.MemberID, resp *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
	if resp.StatusCode == http.StatusNoContent {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the body of the peer's %d response: %w", resp.StatusCode, err)
	}
	reason := strings.TrimSuffix(string(text), "\n")
	if resp.StatusCode == http.StatusPreconditionFailed {
		t.logIgnored(id, reason, resp.Header)
	}
	return fmt.Errorf("the peer responded with %d %q", resp.StatusCode, reason)
}
