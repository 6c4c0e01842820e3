package catchup

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/revlog"
)

func TestFailedTransfersBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.applied = 5
		send := func(ok bool) time.Duration {
			start := f.cfg.Clock.Now()
			f.Send(&pb.Message{To: proto.Uint64(2), Snapshot: snapshotAt(5, 1)})
			f.awaitSent(outcome{2, ok})
			synctest.Wait()
			return f.cfg.Clock.Now().Sub(start)
		}
		for i, ms := range []time.Duration{0, 250, 500, 1000, 2000, 4000, 8000, 8000} {
			if got, want := send(false), ms*time.Millisecond; got != want {
				t.Errorf("attempt %d was delayed by %v, want %v", i+1, got, want)
			}
		}
		f.to = newFixture(t)
		send(true)
		if got := send(true); got >= firstRetryPause { // the pacing takes some microseconds
			t.Errorf("a transfer after a successful one took %v, want no pause", got)
		}
	})
}

func TestDamagedStateIsReported(t *testing.T) {
	f := newFixture(t)
	f.applied, f.to = 5, newFixture(t)
	f.readErr = &revlog.CorruptError{File: "1.seg"}
	f.Send(&pb.Message{To: proto.Uint64(2), Snapshot: snapshotAt(5, 1)})
	select {
	case to := <-f.unsendable:
		if to != 2 {
			t.Errorf("CannotSendSnapshot was called for member %v, want 2", to)
		}
	case <-time.After(patience):
		t.Fatal("CannotSendSnapshot was not called for a damaged value")
	}
}

func TestSnapshotThatDoesNotFitIsReported(t *testing.T) {
	f := newFixture(t)
	freed := false
	f.cfg.FreeSpace = func() { freed = true }
	f.disk.SetQuota(f.disk.UsedBytes())
	err := f.Receive(t.Context(), &pb.Message{Snapshot: snapshotAt(5, 1)}, transfer.FormatRecords, strings.NewReader(""))
	if !errors.Is(err, vfs.ErrNoSpace) || f.missed.Load() != 5 || !freed {
		t.Errorf("Receive on a full disk: got error %v, reported index %d, freed space %v; want ErrNoSpace, 5, true",
			err, f.missed.Load(), freed)
	}
}
