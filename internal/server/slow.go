package server

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
)

// Log lines about slow requests. Messages and fields match etcd's, because people and
// alerts search for them. They never contain values.

// span is a period of time.
type span struct{ from, to time.Time }

func (s span) took() time.Duration { return s.to.Sub(s.from) }

// entryApplied reports an applied entry to the metrics and, if it was slow or rejected, to the log. The size
// argument is the size of the response, or 0 if this member sends no response.
func (s *Server) entryApplied(e *pb.Entry, res *state.Result, took time.Duration, size int) {
	if res.Kind == 0 {
		return // no request
	}
	ok := res.Err == nil || errors.Is(res.Err, errs.ErrCompacted)
	s.cfg.Metrics.Applied(res.Kind.String(), took, ok)
	request := func() string { return wire.DescribeRaftRequest(e.Data) }
	if took > s.cfg.SlowApply {
		s.slowEntries++
		s.tookTooLong(took, "", res.Kind, request, responseSize(res, size), res.Err)
	}
	if ok {
		return
	}
	if line := s.log.Check(zap.WarnLevel, "failed to apply request"); line != nil {
		line.Write(zap.Duration("took", took), zap.String("request", s.describe(res.Kind, request)),
			zap.String("response", ""), zap.Error(res.Err))
	}
}

// responseSize describes a response by its size.
func responseSize(res *state.Result, size int) string {
	if size == 0 {
		return ""
	}
	if res.Kind == wire.KindTxn {
		return fmt.Sprintf("responses:<size:%d > size:%d", len(res.Responses), size)
	}
	return fmt.Sprintf("size:%d", size)
}

// tookTooLong counts and logs a request that was slow to apply or to read.
func (s *Server) tookTooLong(
	took time.Duration,
	prefix string,
	kind wire.Kind,
	request func() string,
	response string,
	err error,
) {
	s.cfg.Metrics.SlowApply()
	line := s.log.Check(zap.WarnLevel, "apply request took too long")
	if line == nil {
		return
	}
	fields := []zap.Field{
		zap.Duration("took", took), zap.Duration("expected-duration", s.cfg.SlowApply),
		zap.String("prefix", prefix), zap.String("request", s.describe(kind, request)), zap.String("response", response),
	}
	if err != nil {
		fields = append(fields, zap.Error(err))
	}
	line.Write(fields...)
}

// batchApplied logs a batch that was slow although none of its entries was. In that case the time went into
// publishing the batch or passing its events to watchers.
func (s *Server) batchApplied(start time.Time, entries int) {
	slow := s.slowEntries
	s.slowEntries = 0
	if took := s.cfg.Clock.Now().Sub(start); took > s.cfg.SlowApply && slow == 0 {
		s.log.Warn("applying a batch of requests took too long", zap.Duration("took", took),
			zap.Duration("expected-duration", s.cfg.SlowApply), zap.Int("entries", entries))
	}
}

// traceLimit is the duration above which a request is traced, as in etcd.
const traceLimit = 100 * time.Millisecond

// trace holds the steps of one request in order. Each step begins when the previous step ends. A
// step whose end is the zero time is omitted.
type trace struct {
	operation, detail string
	start             time.Time
	steps             []step
}

type step struct {
	text string
	end  time.Time
}

// logTrace logs a request that took longer than traceLimit, with its longer steps.
func (s *Server) logTrace(t trace, end time.Time) {
	took := end.Sub(t.start)
	if took <= traceLimit {
		return
	}
	line := s.log.Check(zap.InfoLevel, "trace")
	if line == nil {
		return
	}
	id := uint32(s.ids.next())
	minStep, from := traceLimit/time.Duration(len(t.steps)+1), t.start
	shown := []string{}
	for _, st := range t.steps {
		if st.end.IsZero() {
			continue
		}
		if d := st.end.Sub(from); d >= minStep {
			shown = append(shown, fmt.Sprintf("trace[%d] '%s' (duration: %v)", id, st.text, d))
		}
		from = st.end
	}
	line.Write(zap.Uint32("trace_id", id), zap.String("operation", t.operation), zap.String("detail", t.detail),
		zap.Duration("duration", took), zap.Time("start", t.start), zap.Time("end", end),
		zap.Strings("steps", shown), zap.Int("step_count", len(shown)))
}

// traceWrite traces a slow proposal in three steps: going through raft, applying the entry, and waiting for
// the rest of the batch.
func (s *Server) traceWrite(kind wire.Kind, body []byte, start, end time.Time, applied span) {
	t := trace{start: start, steps: []step{
		{"process raft request", applied.from}, {"apply the request", applied.to}, {"publish the revision and answer", end},
	}}
	switch kind {
	case wire.KindPut:
		var r wire.PutRequest
		if r.UnmarshalWire(body) != nil {
			return
		}
		t.operation, t.detail = "put", fmt.Sprintf("{key:%s; req_size:%d; }", s.shortKey(r.Key), len(body))
	case wire.KindDeleteRange:
		var r wire.DeleteRangeRequest
		if r.UnmarshalWire(body) != nil {
			return
		}
		t.operation, t.detail = "delete_range", fmt.Sprintf(
			"{range_begin:%s; range_end:%s; }",
			s.shortKey(r.Key),
			s.shortKey(r.RangeEnd),
		)
	case wire.KindTxn:
		t.operation, t.detail = "transaction", fmt.Sprintf("{read_only:false; req_size:%d; }", len(body))
	case wire.KindCompaction:
		var r wire.CompactionRequest
		if r.UnmarshalWire(body) != nil {
			return
		}
		t.operation, t.detail = "compact", fmt.Sprintf("{revision:%d; }", r.Revision)
	default:
		return
	}
	s.logTrace(t, end)
}

// slowRange logs and traces a slow range.
func (s *Server) slowRange(r *wire.RangeRequest, at span, how readSteps, size int, err error) {
	if at.took() > s.cfg.SlowApply {
		s.tookTooLong(
			at.took(),
			"read-only range ",
			wire.KindRange,
			r.Describe,
			fmt.Sprintf("range_response_count:%d size:%d", how.keys, size),
			err,
		)
	}
	s.logTrace(trace{operation: "range", start: at.from,
		detail: fmt.Sprintf("{range_begin:%s; range_end:%s; response_count:%d; response_revision:%d; }",
			s.shortKey(r.Key), s.shortKey(r.RangeEnd), how.count, how.revision),
		steps: []step{{"agreement among raft nodes before linearized reading", how.agreed},
			{"range keys from the store", how.read}, {"assemble the response", at.to}}}, at.to)
}

// slowReadTxn logs and traces a slow transaction that only reads.
func (s *Server) slowReadTxn(r *wire.TxnRequest, at span, agreed time.Time, responses int, err error) {
	if at.took() > s.cfg.SlowApply {
		s.tookTooLong(
			at.took(),
			"read-only txn ",
			wire.KindTxn,
			r.Describe,
			fmt.Sprintf("responses:<size:%d >", responses),
			err,
		)
	}
	s.logTrace(
		trace{
			operation: "transaction",
			start:     at.from,
			detail:    fmt.Sprintf("{read_only:true; number_of_response:%d; }", len(r.Success)),
			steps: []step{
				{"agreement among raft nodes before linearized reading", agreed},
				{"range keys from the store", at.to},
			},
		},
		at.to,
	)
}

// describe returns the text of a request, or only its kind if keys are hidden.
func (s *Server) describe(kind wire.Kind, request func() string) string {
	text := kind.String()
	if !s.cfg.HideKeys {
		// A panic here would come back at every startup, when the entry is applied again.
		s.cfg.Guard.Run("request log", func() { text = request() })
	}
	return text
}

// shortKey returns the first bytes of a key, for a log line.
func (s *Server) shortKey(key []byte) []byte {
	if s.cfg.HideKeys {
		return nil
	}
	const shown = 256
	return key[:min(shown, len(key))]
}
