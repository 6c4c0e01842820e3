package backup

import (
	"errors"
	"path"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

// TestHeartbeatKeepsWhatOthersWrote checks the heartbeats of a member whose view of the repository is out of date.
func TestHeartbeatKeepsWhatOthersWrote(t *testing.T) {
	const id = base.GenerationID(7)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, disk := t.Context(), memfs.NewMem()
	check(disk.MkdirAll("/backups"))
	store, err := OpenStore("file:///backups", Outside{FS: disk, Clock: clock.Real{}})
	check(err)
	memberText, _, err := GenerateKeys(nil)
	check(err)
	key, err := parseKey(memberText, "the key")
	check(err)
	r := NewRepository(store, key)
	if err := r.KeepAlive(ctx, id); !errors.Is(err, ErrGone) {
		t.Errorf("KeepAlive in an empty repository: got %v, want %v", err, ErrGone)
	}
	w, _, err := r.NewWriter(ctx, WriterConfig{Generation: base.Generation{ID: id}})
	check(err)
	if err := NewRepository(store, nil).KeepAlive(ctx, id); err == nil {
		t.Error("a member without the key replaced a signed heartbeat, want an error")
	}

	name := path.Join(id.String(), heartbeatName)
	for _, test := range []struct {
		stored    Heartbeat
		wantErr   error
		wantCount uint64
	}{
		{Heartbeat{Count: 10, Tip: Position{Index: 9}, Current: 5}, nil, 12},
		{Heartbeat{Count: 20, Current: 5, Expired: true}, ErrRewound, 20},
	} {
		check(r.putHeader(ctx, name, test.stored))
		for _, err := range []error{r.KeepAlive(ctx, id), w.Heartbeat(ctx, time.Unix(100, 0))} {
			if !errors.Is(err, test.wantErr) {
				t.Errorf("replacing %+v: got %v, want %v", test.stored, err, test.wantErr)
			}
		}
		var got Heartbeat
		_, err := r.getHeader(ctx, name, &got)
		check(err)
		want := test.stored
		same := got.Tip == want.Tip && got.Current == want.Current && got.Expired == want.Expired
		if !same || got.Count != test.wantCount {
			t.Errorf("the heartbeat is %+v, want %+v with the count %d", got, want, test.wantCount)
		}
	}
}
