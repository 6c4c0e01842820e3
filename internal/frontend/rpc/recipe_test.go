package rpc

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/watch"
)

// message encodes byte strings and integers as protobuf fields numbered from 1. A nil value omits the field.
func message(fields ...any) (b []byte) {
	for i, f := range fields {
		num := protowire.Number(i + 1)
		switch v := f.(type) {
		case string:
			b = protowire.AppendBytes(protowire.AppendTag(b, num, protowire.BytesType), []byte(v))
		case []byte:
			b = protowire.AppendBytes(protowire.AppendTag(b, num, protowire.BytesType), v)
		case int:
			b = protowire.AppendVarint(protowire.AppendTag(b, num, protowire.VarintType), uint64(v))
		}
	}
	return b
}

// field returns the bytes of a field of an encoded message.
func fieldOf(t *testing.T, b []byte, want protowire.Number) []byte {
	t.Helper()
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			t.Fatalf("malformed response %x", b)
		}
		b = b[n:]
		m := protowire.ConsumeFieldValue(num, typ, b)
		if m < 0 {
			t.Fatalf("malformed response %x", b)
		}
		if num == want {
			if typ == protowire.BytesType {
				v, _ := protowire.ConsumeBytes(b)
				return v
			}
			return b[:m]
		}
		b = b[m:]
	}
	return nil
}

// serveRecipes starts a member with a memKV.
func serveRecipes(t *testing.T) (*running, *memKV) {
	t.Helper()
	store := newMemKV()
	return serve(t, &fakeMember{kv: store, watch: store}), store
}

const (
	methodLock     = "/v3lockpb.Lock/Lock"
	methodUnlock   = "/v3lockpb.Lock/Unlock"
	methodCampaign = "/v3electionpb.Election/Campaign"
	methodProclaim = "/v3electionpb.Election/Proclaim"
	methodLeader   = "/v3electionpb.Election/Leader"
	methodObserve  = "/v3electionpb.Election/Observe"
	methodResign   = "/v3electionpb.Election/Resign"
)

type outcome struct {
	resp []byte
	err  error
}

// start calls a method that blocks.
func (r *running) start(ctx context.Context, method string, request []byte) chan outcome {
	done := make(chan outcome, 1)
	go func() {
		resp, err := r.invokeRaw(ctx, method, request)
		done <- outcome{resp, err}
	}()
	return done
}

func revisionOf(t *testing.T, resp []byte) int64 {
	t.Helper()
	v, _ := protowire.ConsumeVarint(fieldOf(t, fieldOf(t, resp, 1), 3))
	return int64(v)
}

func TestLock(t *testing.T) {
	r, store := serveRecipes(t)
	ctx := t.Context()
	first, err := r.invokeRaw(ctx, methodLock, message("name", 0x1f))
	if err != nil || string(fieldOf(t, first, 2)) != "name/1f" || revisionOf(t, first) != 2 {
		t.Fatalf("Lock = %x, %v; want key name/1f at revision 2", first, err)
	}
	again, err := r.invokeRaw(ctx, methodLock, message("name", 0x1f))
	if err != nil || string(fieldOf(t, again, 2)) != "name/1f" {
		t.Fatalf("second Lock by the owner = %x, %v; want key name/1f", again, err)
	}

	second := r.start(ctx, methodLock, message("name", 2))
	if key := <-store.waiting; key != "name/1f" {
		t.Fatalf("the second caller waits for %q, want name/1f", key)
	}
	leaving, cancel := context.WithCancel(ctx)
	third := r.start(leaving, methodLock, message("name", 3))
	if key := <-store.waiting; key != "name/2" {
		t.Fatalf("the third caller waits for %q, want name/2", key)
	}
	cancel()
	if got := <-third; status.Code(got.err) != codes.Canceled {
		t.Fatalf("canceled Lock: got error %v, want code Canceled", got.err)
	}
	if got := <-r.counters.finished; got != methodLock+" OK" {
		t.Fatalf("finished call = %q, want Lock OK", got)
	}
	if got := <-r.counters.finished; got != methodLock+" OK" {
		t.Fatalf("finished call = %q, want Lock OK", got)
	}
	if got := <-r.counters.finished; got != methodLock+" Canceled" {
		t.Fatalf("finished call = %q, want Lock Canceled", got)
	}
	store.mu.Lock()
	if _, there := store.keys["name/3"]; there {
		t.Error("a caller that left still queues for the lock")
	}
	store.mu.Unlock()

	if resp, err := r.invokeRaw(ctx, methodUnlock, message("name/1f")); err != nil || revisionOf(t, resp) != 6 {
		t.Fatalf("Unlock = %x, %v; want revision 6", resp, err)
	}
	if got := <-second; got.err != nil || string(fieldOf(t, got.resp, 2)) != "name/2" || revisionOf(t, got.resp) != 6 {
		t.Fatalf("the second caller's Lock = %x, %v; want key name/2 at revision 6", got.resp, got.err)
	}
}

// TestLockHeader checks that a lock's revision is never before the previous owner's release. Without a
// previous owner, it is the transaction's revision.
func TestLockHeader(t *testing.T) {
	for _, c := range []struct {
		released         string
		contenders, want int64
	}{{"name", 2, 4}, {"other", 1, 3}} {
		store, release := newMemKV(), make(chan string, 1)
		store.onRange = func(r *wire.RangeRequest) *wire.Frame {
			select {
			case key := <-release: // between the transaction and the first read
				if _, err := store.DeleteRange(t.Context(), &wire.DeleteRangeRequest{Key: []byte(key)}); err != nil {
					t.Error(err)
				}
			default:
			}
			if r.Revision == 3 {
				return wire.NewRangeResponse(wire.ResponseHeader{}, nil, false, c.contenders)
			}
			return nil
		}
		r := serve(t, &fakeMember{kv: store, watch: store})
		if _, err := r.invokeRaw(t.Context(), methodLock, message(c.released, 1)); err != nil {
			t.Fatal(err)
		}
		release <- c.released + "/1"
		if resp, err := r.invokeRaw(
			t.Context(),
			methodLock,
			message("name", 2),
		); err != nil ||
			revisionOf(t, resp) != c.want {
			t.Errorf("%s is released: %x, %v; want revision %d", c.released, resp, err, c.want)
		}
	}
}

// TestLockWithLongName checks that a lock writes the key only a few times to the raft log, because names may
// be long.
func TestLockWithLongName(t *testing.T) {
	r, store := serveRecipes(t)
	name := strings.Repeat("n", 100_000)
	for range 2 { // the second time the key exists
		store.logged = 0
		if _, err := r.invokeRaw(t.Context(), methodLock, message(name, 7)); err != nil {
			t.Fatal(err)
		}
		if store.logged > 3*len(name)+1000 {
			t.Errorf("logged %d bytes for a name of %d bytes, want at most %d",
				store.logged, len(name), 3*len(name)+1000)
		}
	}
}

func TestLockRejections(t *testing.T) {
	r, store := serveRecipes(t)
	ctx := t.Context()
	store.lapsed = 5
	_, err := r.invokeRaw(ctx, methodLock, message("name", 5))
	wantStatus(t, err, codes.Unknown, errs.ErrLeaseNotFound.Text)
	_, err = r.invokeRaw(ctx, methodUnlock, nil)
	wantStatus(t, err, codes.Unknown, errs.ErrEmptyKey.Text)
	if _, err = r.invokeRaw(ctx, methodUnlock, message("absent")); err != nil {
		t.Errorf("Unlock of a key that is not locked: got error %v, want nil", err)
	}
	// If the caller has no lease, the server grants a new lease, to which the fake gives ID 77.
	resp, err := r.invokeRaw(ctx, methodLock, message("other"))
	if err != nil || string(fieldOf(t, resp, 2)) != "other/4d" {
		t.Fatalf("Lock = %x, %v; want key other/4d", resp, err)
	}

	// The lease of a waiting caller expires: its key is deleted before it has the lock.
	waiting := r.start(ctx, methodLock, message("other", 6))
	<-store.waiting
	for _, key := range []string{"other/6", "other/4d"} {
		if _, err := r.invokeRaw(ctx, methodUnlock, message(key)); err != nil {
			t.Fatal(err)
		}
	}
	wantStatus(t, (<-waiting).err, codes.Unknown, "mutex: session is expired")
}

func TestElection(t *testing.T) {
	r, store := serveRecipes(t)
	ctx := t.Context()
	_, err := r.invokeRaw(ctx, methodLeader, message("e"))
	wantStatus(t, err, codes.Unknown, "election: no leader")
	for _, method := range []string{methodProclaim, methodResign} {
		_, err = r.invokeRaw(ctx, method, nil)
		wantStatus(t, err, codes.Unknown, `"leader" field must be provided`)
	}

	won, err := r.invokeRaw(ctx, methodCampaign, message("e", 1, "one"))
	if err != nil {
		t.Fatal(err)
	}
	leader := fieldOf(t, won, 2)
	if want := message("e", "e/1", 2, 1); hex.EncodeToString(leader) != hex.EncodeToString(want) {
		t.Fatalf("leader key %x, want %x", leader, want)
	}
	resp, err := r.invokeRaw(ctx, methodLeader, message("e"))
	if kv := fieldOf(t, resp, 2); err != nil || string(fieldOf(t, kv, 5)) != "one" {
		t.Fatalf("Leader = %x, %v; want the value \"one\"", resp, err)
	}

	stream, err := r.conn.NewStream(
		ctx,
		&grpc.StreamDesc{ServerStreams: true},
		methodObserve,
		grpc.ForceCodecV2(rawCodec{}),
	)
	if err != nil {
		t.Fatal(err)
	}
	request := message("e")
	if err := stream.SendMsg(&request); err != nil {
		t.Fatal(err)
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	observed := func() string {
		var m []byte
		if err := stream.RecvMsg(&m); err != nil {
			t.Fatal(err)
		}
		return string(fieldOf(t, fieldOf(t, m, 2), 5))
	}
	if got := observed(); got != "one" {
		t.Fatalf("observed leader value = %q, want \"one\"", got)
	}
	if key := <-store.waiting; key != "e/1" {
		t.Fatalf("the observer waits for %q, want e/1", key)
	}

	// If the leader campaigns again with another value, the call sets the value and returns at once.
	if _, err := r.invokeRaw(ctx, methodCampaign, message("e", 1, "uno")); err != nil {
		t.Fatal(err)
	}
	if got := observed(); got != "uno" {
		t.Fatalf("observed value after a second Campaign = %q, want \"uno\"", got)
	}
	second := r.start(ctx, methodCampaign, message("e", 2, "two"))
	if key := <-store.waiting; key != "e/1" {
		t.Fatalf("the second candidate waits for %q, want e/1", key)
	}
	if _, err := r.invokeRaw(ctx, methodProclaim, message(leader, "eins")); err != nil {
		t.Fatal(err)
	}
	if got := observed(); got != "eins" {
		t.Fatalf("observed value after Proclaim = %q, want \"eins\"", got)
	}
	if _, err := r.invokeRaw(ctx, methodResign, message(leader)); err != nil {
		t.Fatal(err)
	}
	got := <-second
	if got.err != nil || string(fieldOf(t, fieldOf(t, got.resp, 2), 2)) != "e/2" || revisionOf(t, got.resp) != 4 {
		t.Fatalf("the second candidate's Campaign = %x, %v; want key e/2 at revision 4", got.resp, got.err)
	}
	if got := observed(); got != "two" {
		t.Fatalf("observed value after Resign = %q, want \"two\"", got)
	}
	_, err = r.invokeRaw(ctx, methodProclaim, message(leader, "zombie"))
	wantStatus(t, err, codes.Unknown, "election: not leader")
	if _, err = r.invokeRaw(ctx, methodResign, message(leader)); err != nil {
		t.Errorf("second Resign: got error %v, want nil", err)
	}
}

// TestObserveBeforeFirstLeader starts Observe before there is a leader.
func TestObserveBeforeFirstLeader(t *testing.T) {
	r, store := serveRecipes(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := r.conn.NewStream(
		ctx,
		&grpc.StreamDesc{ServerStreams: true},
		methodObserve,
		grpc.ForceCodecV2(rawCodec{}),
	)
	if err != nil {
		t.Fatal(err)
	}
	m := message("e")
	if err := stream.SendMsg(&m); err != nil {
		t.Fatal(err)
	}
	if key := <-store.waiting; key != "e/" {
		t.Fatalf("the observer waits for %q, want e/", key)
	}
	if _, err := r.invokeRaw(ctx, methodCampaign, message("e", 1, "v")); err != nil {
		t.Fatal(err)
	}
	if err := stream.RecvMsg(&m); err != nil || string(fieldOf(t, fieldOf(t, m, 2), 5)) != "v" || revisionOf(t, m) != 2 {
		t.Fatalf("observed %x, %v; want the value \"v\" at revision 2", m, err)
	}
	if got := <-r.counters.finished; got != methodCampaign+" OK" {
		t.Fatalf("finished call = %q, want Campaign OK", got)
	}
	cancel()
	if got := <-r.counters.finished; got != methodObserve+" Canceled" {
		t.Fatalf("finished call = %q, want Observe Canceled", got)
	}
}

func TestRecipeError(t *testing.T) {
	for _, e := range errs.All() {
		want := codes.Unknown
		if e.Code == errs.Canceled || e.Code == errs.DeadlineExceeded {
			want = codes.Code(e.Code)
		}
		wantStatus(t, recipeError(fmt.Errorf("lock: %w", e)), want, e.Text)
	}
	wantStatus(t, recipeError(context.Canceled), codes.Canceled, "context canceled")
	wantStatus(t, recipeError(io.ErrUnexpectedEOF), codes.Unknown, "unexpected EOF")
}

func TestWatcherGone(t *testing.T) {
	cases := []struct {
		resp watch.Response
		want string
	}{
		{watch.Response{Created: true}, ""},
		{watch.Response{Canceled: true, CompactRevision: 5}, errs.ErrCompacted.Text},
		{watch.Response{Created: true, Canceled: true, CancelReason: "no"}, "no"},
		{watch.Response{Canceled: true}, errs.ErrFutureRev.Text},
	}
	for _, c := range cases {
		got := ""
		if err := watcherGone(c.resp); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("watch response %+v: got %q, want %q", c.resp, got, c.want)
		}
	}
}

// TestContenderKeys checks that the lease in a key is written in hex as Go prints a signed number, because
// clients compute the same key.
func TestContenderKeys(t *testing.T) {
	for lease, want := range map[int64]string{1: "n/1", 0x7f00: "n/7f00", -255: "n/-ff"} {
		if got := contenderKey([]byte("n"), base.LeaseID(lease)); string(got) != want {
			t.Errorf("contenderKey(\"n\", %d) = %q, want %q", lease, got, want)
		}
	}
}

// TestCancelWhileEntering checks that a contender that leaves before its transaction returns leaves no key.
func TestCancelWhileEntering(t *testing.T) {
	for _, method := range []string{methodLock, methodCampaign} {
		r, store := serveRecipes(t)
		if _, err := r.invokeRaw(t.Context(), method, message("name", 1)); err != nil {
			t.Fatal(err)
		}
		<-r.counters.finished
		ctx, cancel := context.WithCancel(t.Context())
		store.mu.Lock()
		store.afterTxn = func(server context.Context) error {
			cancel()
			if server.Done() != nil {
				<-server.Done()
			}
			return server.Err()
		}
		store.mu.Unlock()
		_, _ = r.invokeRaw(ctx, method, message("name", 2)) // the call is canceled
		<-r.counters.finished
		store.mu.Lock()
		if _, left := store.keys["name/2"]; left {
			t.Errorf("canceled %s left its key behind", method)
		}
		store.mu.Unlock()
	}
}
