package rpc

import (
	"context"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/testing/fakeclock"
)

// logged makes a slow call and returns the resulting log lines.
func logged(
	t *testing.T,
	level zapcore.Level,
	takes time.Duration,
	m *fakeMember,
	call func(grpc.ClientConnInterface) error,
) []observer.LoggedEntry {
	t.Helper()
	core, lines := observer.New(level)
	clock := fakeclock.New(time.Unix(1000, 0))
	m.slow = SlowLog{Logger: zap.New(core), Clock: clock, Limit: 300 * time.Millisecond}
	m.during = func() { clock.Advance(takes) }
	if err := call(serve(t, m).conn); err != nil && m.err == nil {
		t.Fatal(err)
	}
	return lines.FilterMessage("request stats").All()
}

func putSecret(c grpc.ClientConnInterface) error {
	_, err := pb.NewKVClient(c).Put(context.Background(), &pb.PutRequest{Key: []byte("foo"), Value: []byte("secret")})
	return err
}

func askStatus(c grpc.ClientConnInterface) error {
	_, err := pb.NewMaintenanceClient(c).Status(context.Background(), &pb.StatusRequest{})
	return err
}

func TestSlowRequestsAreLogged(t *testing.T) {
	if lines := logged(t, zap.InfoLevel, 300*time.Millisecond, &fakeMember{}, putSecret); len(lines) != 0 {
		t.Errorf("log of a request exactly at the limit = %v, want no lines", lines)
	}
	lines := logged(t, zap.InfoLevel, 301*time.Millisecond, &fakeMember{}, putSecret)
	if len(lines) != 1 || lines[0].Level != zap.WarnLevel {
		t.Fatalf("got log lines %v, want one warning", lines)
	}
	fields := lines[0].ContextMap()
	for name, want := range map[string]any{
		"time spent": 301 * time.Millisecond, "response type": "/etcdserverpb.KV/Put", "remote": "bufconn",
		"request count": int64(1), "request size": int64(13), "response count": int64(0),
		"request content": `key:"foo" value_size:6 `,
	} {
		if fields[name] != want {
			t.Errorf("%s is %v (%T), want %v", name, fields[name], fields[name], want)
		}
	}
	for _, name := range []string{"start time", "response size"} {
		if _, ok := fields[name]; !ok {
			t.Errorf("the log line has no field %q", name)
		}
	}
	for name, call := range map[string]func(grpc.ClientConnInterface) error{"Put": putSecret, "Status": askStatus} {
		if lines := logged(t, zap.DebugLevel, 0, &fakeMember{}, call); len(lines) != 1 || lines[0].Level != zap.DebugLevel {
			t.Errorf("log of %s at debug level = %v, want one debug line", name, lines)
		}
		// A rejected call is logged, too.
		if lines := logged(
			t,
			zap.InfoLevel,
			time.Second,
			&fakeMember{err: errs.ErrNoSpace},
			call,
		); len(lines) != 1 ||
			lines[0].Level != zap.WarnLevel {
			t.Errorf("log of a slow, rejected %s = %v, want one warning", name, lines)
		}
	}
}

func TestRequestMeasures(t *testing.T) {
	txn := &wire.TxnRequest{Raw: make([]byte, 9), Success: make([]wire.RequestOp, 3), Failure: make([]wire.RequestOp, 1)}
	get, del, put := &wire.RangeRequest{Raw: make([]byte, 5)}, &wire.DeleteRangeRequest{}, &wire.PutRequest{}
	for name, c := range map[string]struct {
		req, resp any
		want      callStats
	}{
		"range":         {get, wire.NewRangeResponse(wire.ResponseHeader{}, nil, false, 17), callStats{0, 17, 5, 4, get}},
		"delete":        {del, wire.NewDeleteRangeResponse(wire.ResponseHeader{}, 2, nil), callStats{0, 2, 0, 4, del}},
		"succeeded txn": {txn, wire.NewTxnResponse(wire.ResponseHeader{}, true, nil), callStats{3, 0, 9, 4, txn}},
		"failed txn":    {txn, wire.NewTxnResponse(wire.ResponseHeader{}, false, nil), callStats{1, 0, 9, 2, txn}},
		"refused":       {put, nil, callStats{requestCount: 1, content: put}},
		"other":         {&pb.StatusRequest{}, &pb.StatusResponse{}, callStats{-1, -1, -1, -1, nil}},
	} {
		var resp []byte
		if f, ok := c.resp.(*wire.Frame); ok {
			resp = f.Bytes()
		}
		if got := measure(c.req, resp); got != c.want {
			t.Errorf("measure(%s) = %+v, want %+v", name, got, c.want)
		}
	}
}
