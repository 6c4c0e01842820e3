package transfer

import (
	"bytes"
	"reflect"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/state/membership"
)

// etcd 3.5's database misses changes to members, so the snapshot message has to take precedence.
func TestMembersComeFromTheMessage(t *testing.T) {
	from, to := ahead(t), behind(t)
	body, m := from.db()
	state, release := from.state()
	defer release()
	stores, err := readSections(&state.Checkpoint)
	must(t, err)
	want := stores.members
	moved := membership.Member{ID: 1, PeerURLs: []string{"http://moved:2380"}}
	want.Apply(pb.ConfChangeUpdateNode, membership.Change{Member: moved})
	want.SetAttributes(1, "renamed", []string{"http://moved:2379"})
	want.SetVersion("3.5.0")
	dump, err := v2Dump(want)
	must(t, err)
	emptyKeys := []byte(`"Children":{}`)
	m.Snapshot.Data = bytes.Replace(dump, emptyKeys, []byte(`"Children":{"k":{"Value":"v"}}`), 1)

	core, logs := observer.New(zap.WarnLevel)
	o := options(to.fs)
	o.Logger = zap.New(core)
	in, err := Receive(t.Context(), o, m, FormatDB, bytes.NewReader(body))
	must(t, err)
	defer in.Log.Close()
	stores, err = readSections(in.Checkpoint)
	must(t, err)
	got := stores.members
	if !reflect.DeepEqual(got.All(), want.All()) || !reflect.DeepEqual(got.Removed(), want.Removed()) {
		t.Errorf("members = %+v, removed %v; want %+v, removed %v", got.All(), got.Removed(), want.All(), want.Removed())
	}
	if got.Version() != "3.5.0" {
		t.Errorf("cluster version = %q, want 3.5.0", got.Version())
	}
	if n := logs.FilterMessage(V2KeysWarning).Len(); n != 1 {
		t.Errorf("got %d warnings about v2 keys, want 1", n)
	}
}
