package lean

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

const (
	put       = Method("/etcdserverpb.KV/Put")
	get       = Method("/etcdserverpb.KV/Range")
	stream    = Method("/etcdserverpb.KV/RangeStream")
	keepAlive = Method("/etcdserverpb.Lease/LeaseKeepAlive")
)

// echo responds to a range request with a value whose length is the request's limit.
type echo struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
}

func (*echo) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if string(r.Key) == "refused" {
		return nil, status.Error(codes.InvalidArgument, "100 % refused")
	}
	return &pb.PutResponse{PrevKv: &mvccpb.KeyValue{Key: r.Key, Version: int64(len(r.Value))}}, nil
}

func (*echo) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Kvs: []*mvccpb.KeyValue{{Key: r.Key, Value: make([]byte, r.Limit)}}}, nil
}

func (*echo) RangeStream(r *pb.RangeRequest, s pb.KV_RangeStreamServer) error {
	for range r.Limit {
		if err := s.Send(&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Count: 7}}); err != nil {
			return err
		}
	}
	return nil
}

func (*echo) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.Send(&pb.LeaseKeepAliveResponse{ID: r.ID, TTL: 9}); err != nil {
			return err
		}
	}
}

func serve(t *testing.T, opts ...grpc.ServerOption) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(opts...)
	e := &echo{}
	pb.RegisterKVServer(s, e)
	pb.RegisterLeaseServer(s, e)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return l.Addr().String()
}

func dial(t *testing.T, addr string) *Conn {
	c, err := Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func encode(t *testing.T, m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestCalls alternates between methods, so that each method changes the dynamic table that the others use.
func TestCalls(t *testing.T) {
	c := dial(t, serve(t))
	for i := range 50 {
		key := []byte(strings.Repeat("k", i+1))
		b, err := c.Call(put, encode(t, &pb.PutRequest{Key: key, Value: key}))
		if err != nil {
			t.Fatal(err)
		}
		var res pb.PutResponse
		if err := proto.Unmarshal(
			b,
			&res,
		); err != nil || !bytes.Equal(res.PrevKv.Key, key) ||
			res.PrevKv.Version != int64(i+1) {
			t.Fatalf("response = %v, %v; want the previous key %q at version %d", &res, err, key, i+1)
		}
		if i%7 == 0 {
			if b, err = c.Call(get, encode(t, &pb.RangeRequest{Key: key, Limit: 3})); err != nil || len(b) < 3 {
				t.Fatalf("Range returned %d bytes, %v; want at least 3 bytes", len(b), err)
			}
		}
	}
}

// TestLongMessages checks messages that are longer than a frame and a window, in both directions.
func TestLongMessages(t *testing.T) {
	c := dial(t, serve(t, grpc.MaxRecvMsgSize(8<<20)))
	for _, n := range []int{16<<10 - 5, 16 << 10, 65535, 1 << 20, 6 << 20} {
		b, err := c.Call(put, encode(t, &pb.PutRequest{Key: []byte("a"), Value: make([]byte, n)}))
		var res pb.PutResponse
		if err != nil || proto.Unmarshal(b, &res) != nil || res.PrevKv.Version != int64(n) {
			t.Fatalf("put of %d bytes: %v, %v", n, &res, err)
		}
		msg := encode(t, &pb.RangeRequest{Key: []byte("a"), Limit: int64(n)})
		if b, err = c.Call(get, msg); err != nil || len(b) < n {
			t.Fatalf("get of %d bytes: %d, %v", n, len(b), err)
		}
		if messages, size, err := c.Drain(get, msg); err != nil || messages != 1 || size != len(b) {
			t.Fatalf("drained %d bytes of %d in %d messages, %v", size, len(b), messages, err)
		}
	}
}

func TestServerStream(t *testing.T) {
	c := dial(t, serve(t))
	messages, size, err := c.Drain(stream, encode(t, &pb.RangeRequest{Key: []byte("a"), Limit: 5000}))
	if err != nil || messages != 5000 || size != 5000*4 {
		t.Errorf("%d messages of %d bytes, %v", messages, size, err)
	}
}

func TestRejections(t *testing.T) {
	c := dial(t, serve(t))
	for range 3 {
		_, err := c.Call(put, encode(t, &pb.PutRequest{Key: []byte("refused")}))
		var e *Error
		if !errors.As(err, &e) || e.Code != int(codes.InvalidArgument) || e.Message != "100 % refused" {
			t.Errorf("got error %v, want InvalidArgument with the server's message", err)
		}
	}
	if _, err := c.Call("/no/Such", nil); err == nil {
		t.Error("an unknown method succeeded")
	}
	if _, err := Dial(t.Context(), "127.0.0.1:1"); err == nil {
		t.Error("connected to a closed port")
	}
}

func TestClosed(t *testing.T) {
	const clients, each = 60, 50
	asked := make([]int, clients)
	l := Closed{
		Addrs: []string{serve(t)}, Conns: 7, Clients: clients,
		Next: func(n int, b []byte) (Method, int, []byte, bool) {
			asked[n]++
			if asked[n] > each {
				return "", 0, b, false
			}
			r := &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 100*n)}
			if n == 13 {
				r.Key = []byte("refused")
			}
			b, err := proto.MarshalOptions{}.MarshalAppend(b, r)
			return put, n % Kinds, b, err == nil
		},
		Check: func(n, kind int, b []byte) error {
			var res pb.PutResponse
			if err := proto.Unmarshal(b, &res); err != nil || res.PrevKv.Version != int64(100*n) || kind != n%Kinds {
				return errors.New("another's response")
			}
			return nil
		},
	}
	edges := 0
	l.Edge = func() error { edges++; return nil }
	res, err := l.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if res.Completed() != (clients-1)*each || res.Took[0].N() != clients/2*each || res.Errors != each || res.Checked < 6 ||
		edges != 2 {
		t.Errorf(
			"%d responses, %d of kind 0, %d errors, %d checked, %d edges",
			res.Completed(),
			res.Took[0].N(),
			res.Errors,
			res.Checked,
			edges,
		)
	}
}

// TestClosedStreams checks that a load over streams closes all of them at its end.
func TestClosedStreams(t *testing.T) {
	const clients, each = 10, 20
	asked := make([]int, clients)
	l := Closed{
		Addrs: []string{serve(t)}, Conns: 3, Clients: clients, Streams: true,
		Next: func(n int, b []byte) (Method, int, []byte, bool) {
			asked[n]++
			if asked[n] > each {
				return "", 0, b, false
			}
			b, err := proto.MarshalOptions{}.MarshalAppend(b, &pb.LeaseKeepAliveRequest{ID: int64(n) + 1})
			return keepAlive, 0, b, err == nil
		},
		Check: func(n, _ int, b []byte) error {
			var res pb.LeaseKeepAliveResponse
			if err := proto.Unmarshal(b, &res); err != nil || res.ID != int64(n)+1 {
				return errors.New("another's response")
			}
			return nil
		},
	}
	if res, err := l.Run(
		t.Context(),
	); err != nil || res.Errors > 0 || res.Checked == 0 ||
		res.Completed() != clients*each {
		t.Errorf("%d responses, %d errors, %d checked, %v", res.Completed(), res.Errors, res.Checked, err)
	}
}

func TestClosedFails(t *testing.T) {
	l := Closed{Addrs: []string{serve(t)}, Conns: 1, Clients: 1,
		Next:  func(_ int, b []byte) (Method, int, []byte, bool) { return put, 0, b, true },
		Check: func(int, int, []byte) error { return errors.New("wrong") }}
	if _, err := l.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "wrong") {
		t.Errorf("Run() = %v, want an error containing \"wrong\"", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	l.Check = func(int, int, []byte) error { cancel(); return nil }
	if _, err := l.Run(ctx); err == nil {
		t.Error("a load continued after the end of its context")
	}
	if _, err := (&Closed{}).Run(t.Context()); err == nil {
		t.Error("a load of nothing ran")
	}
}

func TestChangesTable(t *testing.T) {
	for name, c := range map[string]struct {
		block []byte
		want  bool
	}{
		"indexed":           {[]byte{0x88, 0xff, 0x80, 0x01}, false},
		"inserted":          {[]byte{0x88, 0x40, 1, 'a', 1, 'b'}, true},
		"resized":           {[]byte{0x3f, 0xe1, 0x1f}, true},
		"literal":           {[]byte{0x00, 1, 'a', 1, 'b', 0x88}, false},
		"never indexed":     {[]byte{0x1f, 0x01, 1, 'b'}, false},
		"literal, inserted": {[]byte{0x04, 1, 'b', 0x41, 1, 'b'}, true},
		"cut off":           {[]byte{0x00, 9, 'a'}, true},
	} {
		if got := changesTable(c.block); got != c.want {
			t.Errorf("%s: changesTable() = %v, want %v", name, got, c.want)
		}
	}
}

// FuzzFrames checks that invalid data from a server causes an error, not a panic.
func FuzzFrames(f *testing.F) {
	f.Add([]byte{0, 0, 0, 4, 0, 0, 0, 0, 0})
	f.Add(append(appendFrameHead(nil, 1, frameHeaders, flagEndHeaders, 1), 0x88))
	f.Add(append(appendFrameHead(nil, 6, frameData, flagEndStream, 1), 0, 0, 0, 0, 1, 7))
	f.Fuzz(func(t *testing.T, b []byte) {
		ours, theirs := net.Pipe()
		defer ours.Close()
		c := &Conn{
			nc:        ours,
			in:        make([]byte, readBytes),
			responses: newReceiver(),
			streams:   map[uint32]*Stream{},
			nextID:    1,
			headers:   newSender("a", 4096),
		}
		go io.Copy(io.Discard, theirs)
		c.Open(put, &tally{}, false).Send([]byte("x"), true)
		if err := c.Flush(); err != nil {
			t.Fatal(err)
		}
		go func() { theirs.Write(b); theirs.Close() }()
		for c.Step() == nil {
			continue
		}
	})
}
