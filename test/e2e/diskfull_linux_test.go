package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Sizes for the full-disk test. The ballast file leaves 70 MB free. etcd would start with that much,
// but could store only a few values, because it preallocates 64 MB for its log.
const (
	diskBytes    = 110 << 20
	ballastBytes = 40 << 20
	minValues    = 45
)

// TestDiskFull fills a real file system. The packages that write files run the same test on a simulated
// disk, for every write.
func TestDiskFull(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	disk := t.TempDir()
	if os.Geteuid() != 0 {
		t.Skip("mounting a small tmpfs needs root")
	}
	if err := syscall.Mount("keelson-test", disk, "tmpfs", 0, fmt.Sprintf("size=%d", diskBytes)); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	ballast := filepath.Join(disk, "ballast")
	writeBallast(t, ballast)
	// Start the member after registering the mount's cleanup, so that the member is killed before the unmount.
	m := startMemberIn(t, filepath.Join(disk, "data"))
	ctx, cli := testContext(t), m.client()

	written := fillDisk(t, cli, 0)
	if written < minValues {
		t.Errorf("full after %d values of 1 MB, although there are 70 MB", written)
	}
	// On a full disk the member deletes files that it does not need, which may free some space.
	// Fill it until writes are rejected again.
	checkFull := func(when string) {
		t.Helper()
		written = fillDisk(t, cli, written)
		checkValues(t, cli, 1, written, when)
	}
	checkFull("full")

	// Deletes and compactions still work.
	if d := must(cli.Delete(ctx, valueKey(0)))(t); d.Deleted != 1 {
		t.Errorf("Delete() on a full disk = %v, want 1 key deleted", d)
	}
	for i := range 200 {
		must(cli.Delete(ctx, fmt.Sprintf("not there %d", i)))(t)
	}
	rev := must(cli.Get(ctx, "none"))(t).Header.Revision
	must(cli.Compact(ctx, rev, clientv3.WithCompactPhysical()))(t)
	if code, body := m.get("/readyz?exclude=storage"); code != 200 {
		t.Errorf("/readyz without the storage check on a full disk: got %d %s, want 200", code, body)
	}
	checkFull("compacted")

	// A crash and a graceful restart on the full disk lose nothing.
	m.kill()
	m.start()
	checkFull("killed")
	m.restart()
	checkFull("restarted")

	// When there is free space again, writes succeed without a restart.
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	eventually(t, "writes succeed again", func() bool {
		_, err := cli.Put(ctx, "small", "room")
		if err != nil && !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatal(err)
		}
		return err == nil
	})
	more := fillDisk(t, cli, written)
	if more == written {
		t.Error("no large value fits into the free space")
	}
	checkValues(t, cli, 1, more, "full again")
	m.kill()
	m.start()
	checkValues(t, cli, 1, more, "full again, killed")

	// After every second value is deleted and the history is compacted, new values fit again.
	for i := 0; i < more; i += 2 {
		must(cli.Delete(ctx, valueKey(i)))(t)
	}
	rev = must(cli.Get(ctx, "none"))(t).Header.Revision
	must(cli.Compact(ctx, rev, clientv3.WithCompactPhysical()))(t)
	must(cli.Defragment(ctx, m.clientURL()))(t)
	if again := fillDisk(t, cli, more) - more; again < more/3 {
		t.Errorf("%d new values fit where %d of %d were deleted", again, more/2, more)
	}
	if r := must(cli.Get(ctx, "small"))(t); string(r.Kvs[0].Value) != "room" {
		t.Errorf("Get(small) = %v, want the value \"room\"", r.Kvs)
	}
}

func writeBallast(t *testing.T, name string) {
	t.Helper()
	f := must(os.Create(name))(t)
	defer f.Close()
	if err := syscall.Fallocate(int(f.Fd()), 0, 0, ballastBytes); err != nil {
		t.Fatal(err)
	}
}

func valueKey(i int) string { return fmt.Sprintf("value/%04d", i) }

func bigValue(i int) string { return strings.Repeat(fmt.Sprintf("%08d", i), 125_000) }

// fillDisk writes 1 MB values, numbered from the given start, until the member rejects a write. It returns the
// number of the rejected value.
func fillDisk(t *testing.T, cli *clientv3.Client, from int) int {
	t.Helper()
	ctx := testContext(t)
	for i := from; i < from+1000; i++ {
		if _, err := cli.Put(ctx, valueKey(i), bigValue(i)); err != nil {
			if !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Fatalf("put of value %d: %v, want %v", i, err, rpctypes.ErrNoSpace)
			}
			return i
		}
	}
	t.Fatal("the disk never fills up")
	return 0
}

// checkValues reads the values with numbers in [from, to).
func checkValues(t *testing.T, cli *clientv3.Client, from, to int, when string) {
	t.Helper()
	ctx := testContext(t)
	for i := from; i < to; i++ {
		r, err := cli.Get(ctx, valueKey(i))
		if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != bigValue(i) {
			t.Fatalf("%s: value %d is missing or has wrong bytes; error %v", when, i, err)
		}
	}
	r, err := cli.Get(ctx, "value/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		t.Fatalf("%s: counting the keys: %v", when, err)
	}
	if r.Count > int64(to) || r.Count < int64(to-from) {
		t.Fatalf("%s: %d values, want %d", when, r.Count, to-from)
	}
}
