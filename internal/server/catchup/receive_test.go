package catchup

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/transfer"
)

// logs returns the revision log directories, including the directory that is in use.
func (f *fixture) logs() (names []string) {
	f.t.Helper()
	all, err := f.disk.List("m")
	must(f.t, err)
	for _, n := range all {
		if strings.HasPrefix(n, "revlog") {
			names = append(names, n)
		}
	}
	return names
}

// TestSendAndReceive checks that a snapshot can be taken exactly once by its receiver, and leaves nothing
// behind if it is not taken.
func TestSendAndReceive(t *testing.T) {
	from, to := newFixture(t), newFixture(t)
	_, err := from.machine.Leases.Grant(7, 600)
	must(t, err)
	tx := from.machine.KV.Begin()
	must(t, tx.Put([]byte("leased"), []byte("value"), 7))
	tx.End()
	from.machine.KV.Publish()
	from.applied = 20
	id := uint64(1)
	send := func(ok bool) {
		t.Helper()
		id++ // the previous transfer may not have ended yet
		from.Send(&pb.Message{To: &id, Snapshot: snapshotAt(10, 1)})
		from.awaitSent(outcome{base.MemberID(id), ok})
	}

	send(false) // there is no connection
	from.to, to.tooOld = to, errors.New("too old")
	send(false)
	if got := to.logs(); len(got) != 1 {
		t.Fatalf("logs after a rejected snapshot = %q, want only 1", got)
	}
	to.tooOld = nil
	send(true)
	if to.Take(snapshotAt(10, 1)) != nil {
		t.Fatal("Take found a snapshot at the index that raft asked for, want it only at the index that was sent")
	}
	r := to.Take(snapshotAt(20, 1))
	if r == nil || to.Take(snapshotAt(20, 1)) != nil {
		t.Fatal("Take did not return the received snapshot exactly once")
	}
	if keys, _ := r.Leases.Keys(7); r.Store.Revision() != from.machine.KV.Revision() || fmt.Sprint(keys) != "[leased]" {
		t.Errorf("received revision %d and lease keys %q, want the sender's revision and [leased]",
			r.Store.Revision(), keys)
	}
	to.Discard(r)

	send(true)
	to.Ignore(snapshotAt(20, 1))
	to.cfg.Life.Stop() // also waits for its background work
	if got := to.logs(); len(got) != 1 {
		t.Errorf("logs after an ignored snapshot = %q, want only 1", got)
	}
}

// TestReceiveRejected checks that invalid bodies leave nothing behind, and that a stale snapshot is read and
// dropped.
func TestReceiveRejected(t *testing.T) {
	f := newFixture(t)
	f.applied = 5
	receive := func(index uint64, format, body string) error {
		return f.Receive(t.Context(), &pb.Message{Snapshot: snapshotAt(index, 1)}, format, strings.NewReader(body))
	}
	must(t, receive(5, transfer.FormatRecords, "whatever"))
	for _, format := range []string{transfer.FormatRecords, "keelson-records-9"} {
		if err := receive(1000, format, "not a state"); err == nil {
			t.Errorf("receiving garbage in format %s succeeded, want an error", format)
		}
	}
	if got := f.logs(); len(got) != 1 {
		t.Errorf("logs after the rejected snapshots = %q, want only 1", got)
	}
	f.cfg.Life.Stop()
	f.receives <- struct{}{} // another snapshot is being received
	if err := receive(1000, transfer.FormatRecords, ""); !errors.Is(err, errs.ErrStopped) {
		t.Errorf("receive after shutdown: got error %v, want %v", err, errs.ErrStopped)
	}
}

// TestPending checks that the number of snapshots waiting for raft's decision is bounded, and that no snapshot is
// kept after closing.
func TestPending(t *testing.T) {
	var p pending
	mk := func(i base.Index) *Received { return &Received{Position: Position{i, 1}} }
	first := mk(1)
	if p.add(mk(1)) != nil || p.add(first) != nil || p.take(first.Position) == nil {
		t.Fatal("two snapshots at the same position were not both kept, want one for each message")
	}
	if p.add(mk(2)) != nil || p.add(mk(3)) != nil || p.add(mk(4)) != first {
		t.Fatal("add did not evict the oldest snapshot exactly when the fourth was added")
	}
	if p.take(Position{2, 2}) != nil || p.take(Position{2, 1}) == nil || p.take(Position{2, 1}) != nil {
		t.Fatal("take did not return the snapshot exactly once, and only for its own position")
	}
	if old := p.takeUpTo(3); len(old) != 1 || old[0].Index != 3 {
		t.Fatalf("takeUpTo(3) = %v, want only the snapshot at index 3", old)
	}
	if left := p.close(); len(left) != 1 {
		t.Fatalf("close returned %d snapshots, want 1", len(left))
	}
	if r := mk(9); p.add(r) != r {
		t.Fatal("add after close kept the snapshot, want it returned")
	}
}
