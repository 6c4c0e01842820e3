package scrub_test

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/app"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/server/caller"
	"keelson/internal/telemetry/observability"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const interval = 7 * time.Minute // --scrub-interval

// start starts a member on a disk. Tests with it run in a synctest bubble, so waiting takes no time.
func start(t *testing.T, disk *memfs.Mem, key string) *app.Member {
	t.Helper()
	cfg := config.Default()
	cfg.DataDir, cfg.Encryption.Key, cfg.Scrub.Interval = "data", key, interval
	m, err := app.StartMember(t.Context(), &cfg, app.Outside{
		FS:      disk,
		Clock:   clock.Real{},
		Logger:  zap.NewNop(),
		Rand:    rand.New(rand.NewPCG(1, 2)),
		Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
		LockDB:  func(string, time.Duration) (io.Closer, error) { return io.NopCloser(nil), nil },
		Getenv:  func(string) string { return "a:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=" },
		Sizes: app.Sizes{
			WALSegmentBytes:    16 << 10,
			RevlogSegmentBytes: 8 << 10,
			RevlogTailBytes:    1 << 10,
			CheckpointBytes:    12 << 10,
		},
	})
	must(t, err)
	<-m.Server.Ready()
	return m
}

func put(t *testing.T, m *app.Member) {
	t.Helper()
	for i := range 100 {
		_, err := caller.Whole(m.Server.Put(caller.Blocking(t.Context()),
			&wire.PutRequest{Key: []byte{byte(i)}, Value: make([]byte, 300)}))
		must(t, err)
	}
	must(t, m.Server.TakeCheckpoint(t.Context(), 1))
}

func status(t *testing.T, m *app.Member) *keelsonv1.ScrubStatusResponse {
	t.Helper()
	s, err := m.Scrub.ScrubStatus(context.Background(), nil)
	must(t, err)
	return s
}

// scrub reads all files and returns what was found.
func scrub(t *testing.T, m *app.Member) []*keelsonv1.Damage {
	t.Helper()
	before := status(t, m).CompleteUnixMs
	<-time.After(time.Millisecond)
	_, err := m.Scrub.ScrubNow(context.Background(), nil)
	must(t, err)
	for end := time.Now().Add(time.Hour); ; <-time.After(time.Second) {
		s := status(t, m)
		if s.CompleteUnixMs > before {
			return s.Damage
		}
		if time.Now().After(end) {
			t.Fatalf("timed out after an hour with status %v", s)
		}
	}
}

// newest returns the newest file of a directory with this suffix that is not empty.
func newest(t *testing.T, disk *memfs.Mem, dir, suffix string) (name string) {
	t.Helper()
	names, err := disk.List(dir)
	must(t, err)
	for _, n := range names {
		if strings.HasSuffix(n, suffix) {
			name = path.Join(dir, n)
		}
	}
	return name
}

// TestDamage checks that a flipped bit, zeroed bytes and truncation are detected in each kind of file of a
// running member.
func TestDamage(t *testing.T) {
	for _, key := range []string{"", "env:KEY"} {
		for _, f := range []struct{ dir, suffix string }{
			{"revlog", ".idx"},
			{"revlog", ".seg"},
			{"snap", ".ckpt"},
			{"wal", ".wal"},
		} {
			for name, harm := range map[string]func(*testing.T, *memfs.Mem, string){
				"bit": func(t *testing.T, disk *memfs.Mem, name string) { must(t, disk.Corrupt(name, 200, 4)) },
				"cut": func(t *testing.T, disk *memfs.Mem, name string) {
					change(t, disk, name, func(f file) error { return f.Truncate(150) })
				},
				"zeros": func(t *testing.T, disk *memfs.Mem, name string) {
					change(t, disk, name, func(f file) error { _, err := f.WriteAt(make([]byte, 200), 100); return err })
				},
			} {
				t.Run(f.suffix[1:]+" "+name+" "+key, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						disk := memfs.NewMem()
						m := start(t, disk, key)
						put(t, m)
						if found := scrub(t, m); len(found) > 0 {
							t.Fatalf("scrub of intact files found %v, want nothing", found)
						}
						victim := newest(t, disk, "data/member/"+f.dir, f.suffix)
						if f.suffix == ".seg" { // the newest ones are not in use
							victim = strings.TrimSuffix(newest(t, disk, "data/member/"+f.dir, ".idx"), ".idx") + ".seg"
						}
						harm(t, disk, victim)
						found := scrub(t, m)
						if len(found) != 1 || found[0].File != victim {
							t.Errorf("scrub after damaging %s found %v, want only that file", victim, found)
						}
						must(t, m.Stop())
					})
				})
			}
		}
	}
}

type file interface {
	io.WriterAt
	Truncate(size int64) error
}

func change(t *testing.T, disk *memfs.Mem, name string, how func(file) error) {
	t.Helper()
	f, err := disk.OpenReadWrite(name)
	must(t, err)
	must(t, how(f))
	must(t, f.Close())
}

// TestInterval checks that a member scrubs its files once per interval, even if it is restarted every minute.
func TestInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		began := time.Now()
		for i := range 16 {
			m := start(t, disk, "")
			if i == 0 {
				put(t, m)
			}
			<-time.After(time.Until(began.Add(time.Duration(i+1)*time.Minute + time.Second)))
			readings := (i + 1) / 7
			got, want := time.UnixMilli(status(t, m).CompleteUnixMs), began.Add(time.Duration(readings)*interval)
			if readings == 0 && got.UnixMilli() != 0 || readings > 0 && got.Sub(want).Abs() > 5*time.Second {
				t.Errorf("after %d minutes: all read at %v, want %v", i+1, got, want)
			}
			must(t, m.Stop())
		}
	})
}

const keyringFile = "data/member/keyring"

// running starts an encrypted member with some data and two data keys.
func running(t *testing.T) (*app.Member, *memfs.Mem) {
	disk := memfs.NewMem()
	m := start(t, disk, "env:KEY")
	_, err := m.Conversion.RotateKeys(t.Context(), &keelsonv1.RotateKeysRequest{})
	must(t, err)
	put(t, m)
	return m, disk
}

func wantDamage(t *testing.T, found []*keelsonv1.Damage, file string, repaired bool) {
	t.Helper()
	if len(found) != 1 || found[0].File != file || (found[0].Repair != "") != repaired {
		t.Errorf("the scrub found %v, want only %s with repaired=%v", found, file, repaired)
	}
}

func readFile(t *testing.T, disk *memfs.Mem, name string) []byte {
	t.Helper()
	b, err := vfs.ReadFile(disk, name, 1<<20)
	must(t, err)
	return b
}

func TestKeyringIsRewritten(t *testing.T) {
	for name, harm := range map[string]func(disk *memfs.Mem, text []byte) error{
		"flipped bit": func(disk *memfs.Mem, _ []byte) error { return disk.Corrupt(keyringFile, 60, 1) },
		"deleted":     func(disk *memfs.Mem, _ []byte) error { return disk.Remove(keyringFile) },
		"last line lost": func(disk *memfs.Mem, text []byte) error {
			return vfs.WriteFile(disk, keyringFile, text[:bytes.IndexByte(text, '\n')+1])
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, disk := running(t)
				defer func() { must(t, m.Stop()) }()
				want := readFile(t, disk, keyringFile)
				must(t, harm(disk, want))
				wantDamage(t, scrub(t, m), keyringFile, true)
				if got := readFile(t, disk, keyringFile); !bytes.Equal(got, want) {
					t.Errorf("the keyring is %q, want %q", got, want)
				}
			})
		})
	}
}

// TestForeignKeyringStays checks that the scrub does not overwrite keys that it does not have.
func TestForeignKeyringStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other, otherDisk := running(t)
		must(t, other.Stop())
		foreign := readFile(t, otherDisk, keyringFile)
		m, disk := running(t)
		defer func() { must(t, m.Stop()) }()
		must(t, vfs.WriteFile(disk, keyringFile, foreign))
		wantDamage(t, scrub(t, m), keyringFile, false)
		if got := readFile(t, disk, keyringFile); !bytes.Equal(got, foreign) {
			t.Errorf("the keyring is %q, want it unchanged: %q", got, foreign)
		}
	})
}

// TestDeletedFiles deletes files that the member has open, and that its next startup needs.
func TestDeletedFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		m := start(t, disk, "")
		put(t, m)
		scrub(t, m) // seals the active segment
		segment := m.Server.Log().Sealed()[0]
		must(t, disk.Remove(segment))
		wantDamage(t, scrub(t, m), segment, true)
		must(t, m.Stop())

		m = start(t, disk, "")
		raftLog := newest(t, disk, "data/member/wal", ".wal")
		must(t, disk.Remove(raftLog))
		wantDamage(t, scrub(t, m)[1:], raftLog, false)
		must(t, m.Stop())
	})
}

// TestRepairLimit checks that the fourth damaged file in a week stays damaged, also after a restart.
func TestRepairLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, disk := running(t)
		for range 3 {
			must(t, disk.Remove(keyringFile))
			wantDamage(t, scrub(t, m), keyringFile, true)
		}
		must(t, m.Stop())
		m = start(t, disk, "env:KEY")
		must(t, disk.Corrupt(keyringFile, 60, 1))
		wantDamage(t, scrub(t, m), keyringFile, false)
		must(t, m.Stop())
	})
}

func TestUnrepairedEndsWithTheDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		m := start(t, disk, "")
		defer func() { must(t, m.Stop()) }()
		put(t, m)
		scrub(t, m) // It seals the active segment.
		victim := strings.TrimSuffix(newest(t, disk, "data/member/revlog", ".idx"), ".idx") + ".seg"
		must(t, disk.Corrupt(victim, 200, 4))
		for range 2 {
			scrub(t, m)
			problems := m.Report(t.Context()).Problems
			if len(problems) != 1 || problems[0].Kind != "damaged_files" || !strings.Contains(problems[0].Text, victim) {
				t.Errorf("problems after a scrub = %v, want damage in %s", problems, victim)
			}
		}
		must(t, disk.Corrupt(victim, 200, 4)) // This flips the bit back.
		scrub(t, m)
		if got := m.Scrub.Unrepaired(); len(got) > 0 {
			t.Errorf("Unrepaired after a clean scrub = %v, want nothing", got)
		}
	})
}
