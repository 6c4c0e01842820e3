package slowlog

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/state"
)

// Config is the configuration of a Log.
type Config struct {
	// Limit is how long a request may take to be applied or read before it is logged.
	Limit    time.Duration
	HideKeys bool             // omit keys from the log
	NextID   func() uint64    // returns the ID of a trace
	Guard    *lifecycle.Guard // may be nil
	Metrics  Metrics
	Logger   *zap.Logger
}

// Metrics are the metrics that a Log sets. They are called from many goroutines.
type Metrics interface {
	Applied(kind string, took time.Duration, ok bool)
	SlowApply()
}

// Log reports slow requests. EntryApplied and BatchApplied belong to the apply goroutine; the other methods may be
// called from any goroutine.
type Log struct {
	cfg         Config
	slowEntries int // number of slow entries in the batch that is being applied
}

// New returns a Log.
func New(cfg Config) *Log { return &Log{cfg: cfg} }

// Steps holds the times at which a request passed each of its steps. A step that was not reached has the zero time.
type Steps struct {
	Arrived  time.Time
	Agreed   time.Time // raft has committed the write, or confirmed the read's index
	Executed time.Time // the write has been applied, or the keys have been read
	Ended    time.Time
}

func (s Steps) took() time.Duration { return s.Ended.Sub(s.Arrived) }

// IsSlow reports whether a read that took this long is worth passing to Range or ReadTxn. It lets fast requests skip
// the work of describing themselves.
func (l *Log) IsSlow(took time.Duration) bool { return took > min(TraceLimit, l.cfg.Limit) }

// request describes a request for the log.
type request struct {
	kind wire.Kind
	text func() string // called only if the line is written
}

// EntryApplied reports an applied entry to the metrics and, if it was slow or rejected, to the log. The size
// argument is the size of the response, or 0 if this member sends no response.
func (l *Log) EntryApplied(e *pb.Entry, res *state.Result, took time.Duration, size int) {
	if res.Kind == 0 {
		return // no request
	}
	ok := res.Err == nil || errors.Is(res.Err, errs.ErrCompacted)
	l.cfg.Metrics.Applied(res.Kind.String(), took, ok)
	r := request{res.Kind, func() string { return wire.DescribeRaftRequest(e.Data) }}
	if took > l.cfg.Limit {
		l.slowEntries++
		l.tookTooLong(took, "", r, responseSize(res, size), res.Err)
	}
	if ok {
		return
	}
	if line := l.cfg.Logger.Check(zap.WarnLevel, "failed to apply request"); line != nil {
		line.Write(zap.Duration("took", took), zap.String("request", l.describe(r)),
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
func (l *Log) tookTooLong(took time.Duration, prefix string, r request, response string, err error) {
	l.cfg.Metrics.SlowApply()
	line := l.cfg.Logger.Check(zap.WarnLevel, "apply request took too long")
	if line == nil {
		return
	}
	fields := []zap.Field{
		zap.Duration("took", took), zap.Duration("expected-duration", l.cfg.Limit),
		zap.String("prefix", prefix), zap.String("request", l.describe(r)), zap.String("response", response),
	}
	if err != nil {
		fields = append(fields, zap.Error(err))
	}
	line.Write(fields...)
}

// BatchApplied logs a batch that was slow although none of its entries was. In that case the time went into
// publishing the batch or passing its events to watchers.
func (l *Log) BatchApplied(took time.Duration, entries int) {
	slow := l.slowEntries
	l.slowEntries = 0
	if took > l.cfg.Limit && slow == 0 {
		l.cfg.Logger.Warn("applying a batch of requests took too long", zap.Duration("took", took),
			zap.Duration("expected-duration", l.cfg.Limit), zap.Int("entries", entries))
	}
}

// TraceLimit is the duration above which a request is traced, as in etcd.
const TraceLimit = 100 * time.Millisecond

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

// logTrace logs a request that took longer than TraceLimit, with its longer steps.
func (l *Log) logTrace(t trace, end time.Time) {
	took := end.Sub(t.start)
	if took <= TraceLimit {
		return
	}
	line := l.cfg.Logger.Check(zap.InfoLevel, "trace")
	if line == nil {
		return
	}
	id := uint32(l.cfg.NextID())
	minStep, from := TraceLimit/time.Duration(len(t.steps)+1), t.start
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

// Write traces a slow proposal in three steps: going through raft, applying the entry, and waiting for
// the rest of the batch.
func (l *Log) Write(kind wire.Kind, body []byte, at Steps) {
	t := trace{start: at.Arrived, steps: []step{
		{"process raft request", at.Agreed},
		{"apply the request", at.Executed},
		{"publish the revision and respond", at.Ended},
	}}
	switch kind {
	case wire.KindPut:
		var r wire.PutRequest
		if r.UnmarshalWire(body) != nil {
			return
		}
		t.operation, t.detail = "put", fmt.Sprintf("{key:%s; req_size:%d; }", l.shortKey(r.Key), len(body))
	case wire.KindDeleteRange:
		var r wire.DeleteRangeRequest
		if r.UnmarshalWire(body) != nil {
			return
		}
		t.operation, t.detail = "delete_range", fmt.Sprintf(
			"{range_begin:%s; range_end:%s; }",
			l.shortKey(r.Key),
			l.shortKey(r.RangeEnd),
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
	l.logTrace(t, at.Ended)
}

// RangeResult describes the response to a range.
type RangeResult struct {
	Keys     int   // number of keys in the response
	Count    int64 // number of keys in the range
	Revision int64
	Size     int // in bytes
}

// Range logs and traces a slow range.
func (l *Log) Range(r *wire.RangeRequest, at Steps, res RangeResult, err error) {
	if at.took() > l.cfg.Limit {
		response := fmt.Sprintf("range_response_count:%d size:%d", res.Keys, res.Size)
		l.tookTooLong(at.took(), "read-only range ", request{wire.KindRange, r.Describe}, response, err)
	}
	l.logTrace(trace{
		operation: "range",
		start:     at.Arrived,
		detail: fmt.Sprintf("{range_begin:%s; range_end:%s; response_count:%d; response_revision:%d; }",
			l.shortKey(r.Key), l.shortKey(r.RangeEnd), res.Count, res.Revision),
		steps: []step{
			{"agreement among raft nodes before linearized reading", at.Agreed},
			{"range keys from the store", at.Executed},
			{"assemble the response", at.Ended},
		},
	}, at.Ended)
}

// ReadTxn logs and traces a slow transaction that only reads. The size argument is the size of its responses.
func (l *Log) ReadTxn(r *wire.TxnRequest, at Steps, size int, err error) {
	if at.took() > l.cfg.Limit {
		response := fmt.Sprintf("responses:<size:%d >", size)
		l.tookTooLong(at.took(), "read-only txn ", request{wire.KindTxn, r.Describe}, response, err)
	}
	l.logTrace(trace{
		operation: "transaction",
		start:     at.Arrived,
		detail:    fmt.Sprintf("{read_only:true; number_of_response:%d; }", len(r.Success)),
		steps: []step{
			{"agreement among raft nodes before linearized reading", at.Agreed},
			{"range keys from the store", at.Ended},
		},
	}, at.Ended)
}

// describe returns the text of a request, or only its kind if keys are hidden.
func (l *Log) describe(r request) string {
	text := r.kind.String()
	if !l.cfg.HideKeys {
		// A panic here would come back at every startup, when the entry is applied again.
		l.cfg.Guard.Run("request log", func() { text = r.text() })
	}
	return text
}

// shortKey returns the first bytes of a key, for a log line.
func (l *Log) shortKey(key []byte) []byte {
	if l.cfg.HideKeys {
		return nil
	}
	const shown = 256
	return key[:min(shown, len(key))]
}
