package transfer

import (
	"bytes"
	"context"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base/vfs/memfs"
)

// TestCrashAtEveryStep simulates a power failure before each call that changes the disk, from the first
// received byte until the old state is deleted. Whatever survives on disk, the member must start
// with either the complete old state or the complete new state, have no stray files, and work normally.
func TestCrashAtEveryStep(t *testing.T) {
	from := newNode(t)
	from.write(1, 25, 250)
	from.compact(12)
	from.write(2, 15, 250)
	from.term = 2
	for _, body := range []struct {
		what, format string
		make         func(*node) ([]byte, *pb.Message)
	}{
		{"records", FormatRecords, (*node).records},
		{"db", FormatDB, (*node).db},
	} {
		t.Run(body.what, func(t *testing.T) {
			b, m := body.make(from)
			to := behind(t)
			disk := to.fs.(*memfs.Mem)
			before := start(t, disk.CrashClone(memfs.CrashLose, 0))
			old := before.summary()
			before.close()

			in, err := Receive(
				context.Background(),
				options(disk.CrashClone(memfs.CrashKeep, 0)),
				m,
				body.format,
				bytes.NewReader(b),
			)
			must(t, err)
			fresh := behind(t)
			fresh.fs = in.fs
			_, err = fresh.install(in)
			must(t, err)
			want := fresh.summary()
			fresh.close()

			committed, news, cuts := false, 0, 0
			check := func(mode memfs.CrashMode, seed uint64) {
				after := disk.CrashClone(mode, seed)
				n := start(t, after)
				got := n.summary()
				switch {
				case got == want:
					news++
				case got == old && !committed:
				default:
					t.Fatalf(
						"before call %d, %v %d, committed %v: neither the old nor the new state:\n%s",
						cuts,
						mode,
						seed,
						committed,
						got,
					)
				}
				if names, err := after.List(memberDir); err != nil || len(names) != 2 {
					t.Fatalf("crash before call %d, mode %v, seed %d: List = %v, %v; want 2 entries",
						cuts, mode, seed, names, err)
				}
				n.write(7, 2, 50)
				n.checkpoint()
				n.close()
			}
			disk.OnOp(func(int, memfs.Op, string) {
				cuts++
				check(memfs.CrashLose, 0)
				check(memfs.CrashKeep, 0)
				check(memfs.CrashRandom, uint64(cuts))
				check(memfs.CrashRandom, uint64(cuts)+1000)
			})
			in, err = Receive(context.Background(), options(disk), m, body.format, bytes.NewReader(b))
			must(t, err)
			if news > 0 {
				t.Fatal("the new state was found before it was committed")
			}
			store, err := in.Open(storeConfig())
			must(t, err)
			must(t, in.Commit(snapDir))
			committed = true
			in.store = store
			gone, err := to.install(in)
			must(t, err)
			<-gone
			check(memfs.CrashLose, 1)
			if cuts < 30 || news < 5 {
				t.Fatalf("%d calls were cut off, %d found the new state", cuts, news)
			}
		})
	}
}
