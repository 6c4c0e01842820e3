package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestFlippedBits damages one byte of each kind of file of a stopped member. If the damage can be
// repaired, or the byte is not used, the member starts with all its data. Otherwise the start or a
// read fails, and the error names the file. The member never returns wrong data.
func TestFlippedBits(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	rng := seeded(t)
	st := newStopped(t, 80, 1_000_000)
	newest := func(names []string) string { return names[len(names)-1] }
	oldest := func(names []string) string { return names[0] }
	for _, c := range []struct {
		name    string
		pattern string
		pick    func(names []string) string // nil selects all files
		where   place
		want    string
	}{
		{"raft log, head", "wal/*.wal", newest, share(0), "refused"},
		{"raft log, middle", "wal/*.wal", newest, share(0.5), "refused"},
		{"present value", "revlog/*.seg", nil, valueOf(41), "stopped at the read"},
		{"former value", "revlog/*.seg", nil, valueOf(40), "served without history"},
		{"sealed segment, head", "revlog/*.seg", oldest, share(0), "refused"},
		{"sidecar", "revlog/*.idx", oldest, share(0.5), "served"},
		{"newest checkpoint", "snap/*.ckpt", newest, share(0.5), "served"},
		{"all checkpoints", "snap/*.ckpt", nil, share(0.5), "refused"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := st.copy(t)
			names := must(filepath.Glob(filepath.Join(dir, "member", c.pattern)))(t)
			if len(names) == 0 {
				t.Fatalf("no file matches %s", c.pattern)
			}
			if c.pick != nil {
				names = []string{c.pick(names)}
			}
			var damaged []string
			for _, name := range names {
				if at := c.where(must(os.ReadFile(name))(t)); at >= 0 {
					flip(t, rng, name, int64(at))
					damaged = append(damaged, name)
				}
			}
			if got := st.check(t, dir, damaged); got != c.want {
				t.Errorf("with a flipped bit in %s: %s, want %s", damaged, got, c.want)
			}
		})
	}
}

// TestFlippedBitsAnywhere damages random bytes of random files. It also damages the last bytes of the raft
// log, where damage looks like a write that was interrupted by a crash.
func TestFlippedBitsAnywhere(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	rng := seeded(t)
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(encryptionKey), 0o600); err != nil {
		t.Fatal(err)
	}
	flipAnywhere(t, rng, newStopped(t, 60, 50))
	flipAnywhere(t, rng, newStopped(t, 60, 50, "--encryption-key=file:"+key))
}

func flipAnywhere(t *testing.T, rng *rand.Rand, st *stopped) {
	for i := range 24 {
		dir := st.copy(t)
		names := dataFiles(t, dir)
		name := names[rng.IntN(len(names))]
		end := used(t, name)
		at := rng.Int64N(end)
		if i%3 == 0 {
			name = must(filepath.Glob(filepath.Join(dir, "member/wal/*.wal")))(t)[0]
			end = used(t, name)
			at = end - 1 - rng.Int64N(200)
		}
		flip(t, rng, name, at)
		got := st.check(t, dir, []string{name})
		if t.Failed() {
			t.Fatalf("byte %d of the %d in use in %s: %s", at, end, name, got)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

// A place returns the offset of the byte to damage, or -1 if the file has no such byte.
type place func(file []byte) int

// share returns the place at the given fraction of the used bytes.
func share(s float64) place {
	return func(file []byte) int { return int(s * float64(len(bytes.TrimRight(file, "\x00")))) }
}

// valueOf returns a place inside the value written by newStopped's i'th put.
func valueOf(i int) place {
	return func(file []byte) int { return bytes.Index(file, value(i, 10)) }
}

// value returns the value written by the i'th put.
func value(i, size int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%010d", i), size/10) }

// stopped is the data directory of a killed member, with its expected content.
type stopped struct {
	dir      string
	args     []string
	keys     []string // including deleted ones
	state    map[string]event
	history  map[int64][]event
	revision int64
}

// newStopped fills a member with values of the given size and then kills the member. Each key is written
// twice, and checkpoints are taken along the way.
func newStopped(t *testing.T, values, size int, args ...string) *stopped {
	t.Helper()
	m := startMember(t, append(args, "--snapshot-count=25", "--snapshot-catchup-entries=5")...)
	st := &stopped{dir: m.dir, args: args, state: map[string]event{}, history: map[int64][]event{}}
	ctx, cli := testContext(t), m.dial()
	defer cli.Close()
	for i := range values {
		key := fmt.Sprintf("key/%03d", i/2)
		st.keys = append(st.keys, key)
		must(cli.Put(ctx, key, string(value(i, size))))(t)
		if i%9 == 8 {
			must(cli.Delete(ctx, key))(t)
		}
	}
	st.keys = slices.Compact(st.keys)
	st.revision = must(cli.Get(ctx, "none"))(t).Header.Revision
	for _, k := range st.keys {
		e, err := readKey(ctx, cli, k)
		if err != nil {
			t.Fatal(err)
		}
		st.state[k] = e
	}
	if err := st.readAll(ctx, cli, func(rev int64, e event) { st.history[rev] = append(st.history[rev], e) }); err != nil {
		t.Fatal(err)
	}
	m.kill()
	return st
}

// readKey reads a key and replaces its value with a digest.
func readKey(ctx context.Context, cli *clientv3.Client, key string) (event, error) {
	r, err := cli.Get(ctx, key)
	if err != nil || len(r.Kvs) == 0 {
		return event{}, err
	}
	kv := r.Kvs[0]
	return event{key: string(kv.Key), value: digest(kv.Value), create: kv.CreateRevision, version: kv.Version}, nil
}

func digest(b []byte) string { return fmt.Sprintf("%d bytes %x", len(b), sha256.Sum256(b)) }

// readAll watches all revisions, from the first to the last.
func (st *stopped) readAll(ctx context.Context, cli *clientv3.Client, yield func(rev int64, e event)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for r := range cli.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := r.Err(); err != nil {
			return err
		}
		for _, raw := range r.Events {
			e := newEvent(raw)
			e.value = digest(raw.Kv.Value)
			yield(raw.Kv.ModRevision, e)
			if raw.Kv.ModRevision == st.revision {
				return nil
			}
		}
	}
	return errors.New("the watch ended")
}

// check starts a member on damaged data and returns the result: "refused", "stopped at the read",
// "served without history" or "served". The test fails if the member returns wrong data, or an
// error does not name a damaged file.
func (st *stopped) check(t *testing.T, dir string, damaged []string) string {
	t.Helper()
	m := newMember(t, dir, st.args...)
	m.launch()
	if !m.awaitReady() {
		<-m.Exited
		if code := m.Cmd.ProcessState.ExitCode(); code != 1 {
			t.Errorf("the refused start ended with %v, want exit code 1\n%s", m.Cmd.ProcessState, m.Log.Tail(20))
		}
		st.wantNamed(t, m.Log.String(), damaged)
		return "refused"
	}
	defer m.kill()
	cli := m.dial()
	defer cli.Close()
	return st.compare(t, m, cli, damaged)
}

func (st *stopped) compare(t *testing.T, m *member, cli *clientv3.Client, damaged []string) string {
	t.Helper()
	ctx := testContext(t)
	r, err := cli.Get(ctx, "none")
	if err != nil || r.Header.Revision != st.revision {
		t.Errorf("the member is at revision %v, want %d; error %v", r, st.revision, err)
		return "wrong"
	}
	for _, k := range st.keys {
		e, err := readKey(ctx, cli, k)
		if err != nil {
			st.wantNamed(t, err.Error(), damaged)
			return st.wantStop(t, m, damaged)
		}
		if e != st.state[k] {
			t.Errorf("%s is %v, want %v", k, e, st.state[k])
		}
	}
	// A watch returns the history or an error. Before the error it may return a part of a revision.
	got := map[int64][]event{}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-m.Exited:
			cancel()
		case <-watching.Done():
		}
	}()
	err = st.readAll(watching, cli, func(rev int64, e event) { got[rev] = append(got[rev], e) })
	for rev, want := range st.history {
		if events := got[rev]; !slices.Equal(events, want) && (err == nil || len(events) >= len(want)) {
			t.Errorf("revision %d is %v, want %v", rev, events, want)
		}
	}
	if err != nil {
		m.Log.Await(t, "history cannot be read")
		st.wantNamed(t, m.Log.String(), damaged)
		return "served without history"
	}
	return "served"
}

// wantStop checks that the member has exited with an error after finding the damage.
func (st *stopped) wantStop(t *testing.T, m *member, damaged []string) string {
	t.Helper()
	m.awaitExit()
	if code := m.Cmd.ProcessState.ExitCode(); code != 1 {
		t.Errorf("the member ended with %v, want exit code 1", m.Cmd.ProcessState)
	}
	st.wantNamed(t, m.Log.String(), damaged)
	return "stopped at the read"
}

func (st *stopped) wantNamed(t *testing.T, said string, damaged []string) {
	t.Helper()
	for _, name := range damaged {
		if strings.Contains(said, filepath.Base(name)) {
			return
		}
	}
	t.Errorf("the output names none of the damaged files %s:\n%.3000s", damaged, said[max(0, len(said)-3000):])
}

// copy makes a sparse copy of the data.
func (st *stopped) copy(t *testing.T) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), fmt.Sprintf("copy-%d", rand.Uint32()))
	err := filepath.WalkDir(st.dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(st.dir, name)
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.MkdirAll(filepath.Join(to, rel), 0o700)
		}
		return copySparse(filepath.Join(to, rel), name)
	})
	if err != nil {
		t.Fatal(err)
	}
	return to
}

func copySparse(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		return err
	}
	defer out.Close()
	block, zeros := make([]byte, 1<<16), make([]byte, 1<<16)
	for off := int64(0); ; {
		n, err := in.Read(block)
		if errors.Is(err, io.EOF) {
			return out.Truncate(off)
		}
		if err != nil {
			return err
		}
		if !bytes.Equal(block[:n], zeros[:n]) {
			if _, err := out.WriteAt(block[:n], off); err != nil {
				return err
			}
		}
		off += int64(n)
	}
}

// dataFiles returns the files that are not empty.
func dataFiles(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && used(t, name) > 0 {
			names = append(names, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// used returns the length of a file, excluding trailing zeros.
func used(t *testing.T, name string) int64 {
	t.Helper()
	b := must(os.ReadFile(name))(t)
	return int64(len(bytes.TrimRight(b, "\x00")))
}

// flip changes one bit of one byte.
func flip(t *testing.T, rng *rand.Rand, name string, at int64) {
	t.Helper()
	f := must(os.OpenFile(name, os.O_RDWR, 0))(t)
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1 << rng.IntN(8)
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
}
