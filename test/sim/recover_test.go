package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/cli/etcdutl"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// TestRecover destroys random members and then runs `etcdutl recover` with every possible number of survivors. The
// recovery plan must correctly predict which acknowledged writes are kept, and the revision must never go
// backward.
func TestRecover(t *testing.T) {
	skipIfShort(t)
	lost := 0
	for _, members := range []int{3, 4, 5} {
		for survivors := 1; survivors <= membership.Quorum(members); survivors++ {
			for _, writes := range []int{5, 80} { // without and with a checkpoint
				t.Run(fmt.Sprintf("%d of %d, %d writes", survivors, members, writes), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { lost += recoverSome(t, members, survivors, writes) })
				})
			}
		}
	}
	if lost == 0 && !t.Failed() {
		t.Error("no acknowledged write was ever lost: the plans were not tested")
	}
}

// recoverSome runs one test case, with up to the given number of writes between consecutive faults. It returns the
// number of acknowledged writes that were lost.
func recoverSome(t *testing.T, members, survivors, writes int) (lost int) {
	seed := plainSeed
	if survivors%2 == 0 {
		seed = encryptedSeed
	}
	s := newScenario(t, seed, members, members == 4)
	defer s.end()
	rng := rand.New(rand.NewPCG(uint64(members), uint64(survivors)))
	acked := map[string]int64{} // revision of each acknowledged write, by key
	write := func(n int) {
		for range n {
			key := fmt.Sprint("k", len(acked))
			acked[key] = s.put(key)
		}
	}
	mode := func() memfs.CrashMode {
		return []memfs.CrashMode{memfs.CrashLose, memfs.CrashKill, memfs.CrashRandom}[rng.IntN(3)]
	}
	write(5)
	for range 2 {
		b := s.c.some(rng, 1)[0]
		b.powerCut(mode())
		write(rng.IntN(writes))
		s.revive(b)
	}
	// The members that go down first miss the last writes. They are also the first to be chosen as survivors.
	order := s.c.some(rng, members)
	away := members - membership.Quorum(members)
	for _, b := range order[:away] {
		b.powerCut(mode())
	}
	write(1 + rng.IntN(writes))
	for _, b := range order[away:] {
		b.powerCut(mode())
	}
	for _, b := range order {
		s.c.must("its end", b.hasEnded)
	}

	disk := memfs.NewMem()
	var names, reports []string
	for _, b := range order[:survivors] {
		rc, out, stderr := b.etcdutl(b.disk, "recover", "report", dataDir)
		if rc != 0 {
			t.Fatalf("etcdutl exited with code %d, want 0: %s", rc, stderr)
		}
		must(t, vfs.WriteFile(disk, b.name, []byte(out)))
		names, reports = append(names, b.name), append(reports, out)
	}
	first := order[0]
	rc, out, stderr := first.etcdutl(disk, append([]string{"recover", "plan", "-o", "plan", "-w", "json"}, names...)...)
	if survivors >= membership.Quorum(members) {
		if rc != 3 || !strings.Contains(stderr, "No recovery is needed. Start ") {
			t.Errorf("a majority is there: %d %s%s", rc, out, stderr)
		}
		return 0
	}
	var p lostquorum.Plan
	if err := json.Unmarshal([]byte(out), &p); rc != 0 || err != nil {
		t.Fatalf("reading the plan: exit code %d, JSON error %v: %s", rc, err, stderr)
	}
	if want := survivors >= members-membership.Quorum(members)+1; p.NothingLost != want {
		t.Errorf("NothingLost = %v, want %v; reports:\n%s", p.NothingLost, want, reports)
	}
	b := s.c.nodes[int(p.Survivor.Name[1]-'0')]
	s.takePlan(disk, b)
	if rc, out, stderr := b.etcdutl(b.disk, "recover", "apply", "plan", dataDir, "--yes"); rc != 0 {
		t.Fatalf("recover apply exited with code %d, want 0:\n%s%s", rc, out, stderr)
	}
	s.c.journal.anotherCluster()
	s.revive(b)
	s.c.must("a cluster of one", func() bool {
		l := b.process.Load()
		return l != nil && l.serves() && s.c.leader() != nil
	})
	have := b.process.Load().keys(t)
	for key, revision := range acked {
		if have[key] {
			continue
		}
		lost++
		if p.NothingLost || revision <= p.KeptRevision {
			t.Errorf("%s of revision %d is lost; the plan: %s", key, revision, p.MayBeLost())
		}
	}
	if revision := s.put("next"); revision <= int64(len(acked))+1 || revision != p.NewRevision+1 {
		t.Errorf("the next revision is %d, the plan says %d", revision, p.NewRevision)
	}
	s.joinsRecovered(b)
	s.endsOld(order[(slices.Index(order, b)+1)%members])
	t.Logf("%d of %d acknowledged writes are lost; %s", lost, len(acked), p.MayBeLost())
	return lost
}

// TestRecoverYoung checks that any two members of a four-member cluster together have every acknowledged write,
// even before the first checkpoint, while the raft log still holds the bootstrap entries.
func TestRecoverYoung(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, plainSeed, 4, false)
		defer s.end()
		s.put("k")
		disk := memfs.NewMem()
		all := s.c.present()
		for _, b := range all {
			b.powerCut(memfs.CrashKeep)
			rc, out, stderr := b.etcdutl(b.disk, "recover", "report", dataDir)
			if rc != 0 {
				t.Fatalf("etcdutl exited with code %d, want 0: %s", rc, stderr)
			}
			must(t, vfs.WriteFile(disk, b.name, []byte(out)))
		}
		for i, a := range all {
			for _, b := range all[:i] {
				if _, out, stderr := a.etcdutl(
					disk,
					"recover",
					"plan",
					a.name,
					b.name,
				); !strings.Contains(
					out,
					"No acknowledged writes are lost.",
				) {
					t.Errorf("%s and %s are left: %s%s", a.name, b.name, out, stderr)
				}
			}
		}
	})
}

// joinsRecovered adds a member to b's recovered cluster. The new member must receive the data that was written
// before the recovery, even though that data is not in the raft log.
func (s *scenario) joinsRecovered(b *node) {
	joining := s.c.expect()
	joining.joined()
	s.revive(joining)
	s.c.must("the new member to have the data", func() bool {
		l := joining.process.Load()
		return l.serves() && maps.Equal(l.keys(s.t), b.process.Load().keys(s.t))
	})
}

// endsOld starts a member of the lost cluster, as an operator might by mistake, and checks that it exits.
func (s *scenario) endsOld(b *node) {
	s.revive(b)
	s.c.must("the old member to end", func() bool {
		select {
		case err := <-b.process.Load().Ended():
			return strings.Contains(err.Error(), "this member belongs to the cluster before the recovery of")
		default:
			return false
		}
	})
}

func (s *scenario) takePlan(from *memfs.Mem, b *node) {
	s.disk = b.disk
	s.takeFile(from, "plan")
}

// etcdutl runs the etcdutl program on this machine.
func (b *node) etcdutl(disk vfs.FS, args ...string) (rc int, stdout, stderr string) {
	var out, errOut bytes.Buffer
	if b.keys != "" {
		args = append(args, "--encryption-key", b.keys)
	}
	if b.walDir != "" {
		args = append(args, "--wal-dir", b.walDir)
	}
	rc = etcdutl.Run(etcdutl.Outside{
		FS: disk, Clock: clock.Real{}, Stdout: &out, Stderr: &errOut,
		Getenv: func(name string) string {
			if strings.HasPrefix(name, "ETCD_") {
				return ""
			}
			return keyIn(name)
		},
		Dial: func(ctx context.Context, _, to string) (net.Conn, error) {
			return b.c.net.dial(ctx, b.place, to, func() bool { return false })
		},
	}, args)
	return rc, out.String(), errOut.String()
}

// keys returns all keys of a member.
func (l *process) keys(t *testing.T) map[string]bool {
	t.Helper()
	var r pb.RangeResponse
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true, Serializable: true}
	must(t, l.carry(context.Background(), identity{}, all, &r))
	keys := map[string]bool{}
	for _, kv := range r.Kvs {
		keys[string(kv.Key)] = true
	}
	return keys
}

// TestRecoverPowerCuts cuts the power at various steps of `recover apply`. Each cut must leave behind the old
// member's data, the new member's data, or a marker that prevents the member from starting empty. Running the
// command again must complete the recovery.
func TestRecoverPowerCuts(t *testing.T) {
	skipIfShort(t)
	for _, ownDisk := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newScenario(t, plainSeed, 3, ownDisk)
			defer s.end()
			s.write(30)
			for _, b := range s.c.present() {
				s.stop(b)
			}
			b := s.c.nodes[0]
			util := func(disk *memfs.Mem, args ...string) (stdout string, ok bool) {
				rc, stdout, _ := b.etcdutl(disk, append([]string{"recover"}, args...)...)
				return stdout, rc == 0
			}
			report, _ := util(b.disk, "report", dataDir)
			must(t, vfs.WriteFile(b.disk, "report", []byte(report)))
			if _, ok := util(b.disk, "plan", "report", "-o", "plan"); !ok {
				t.Fatalf("recover plan failed for the report:\n%s", report)
			}
			var p lostquorum.Plan
			text, err := vfs.ReadFile(b.disk, "plan", 1<<20)
			must(t, errors.Join(err, json.Unmarshal(text, &p), b.disk.SyncDir("."), b.disk.SyncDir(dataDir)))
			whose := func(disk *memfs.Mem) string {
				var r lostquorum.Report
				out, ok := util(disk, "report", dataDir)
				if !ok || json.Unmarshal([]byte(out), &r) != nil || r.Data != lostquorum.Whole || !r.Log {
					return ""
				}
				return r.Cluster
			}
			seen := map[string]int{}
			done := false
			trial := b.disk.CrashClone(memfs.CrashKeep, 1)
			util(trial, "apply", "plan", dataDir, "--yes")
			for step := 1; !done; step++ {
				// Skip some early steps, but test every step near the end, where the directories are swapped.
				if step < trial.Ops()-25 {
					step += s.c.rng.IntN(9)
				}
				disk := b.disk.CrashClone(memfs.CrashKeep, 1)
				disk.StopAfter(step)
				_, done = util(disk, "apply", "plan", dataDir, "--yes")
				killed := disk.CrashClone(memfs.CrashKill, 0)
				if out, ok := util(
					killed,
					"apply",
					"plan",
					dataDir,
					"--yes",
				); !ok ||
					whose(killed.Crash(memfs.CrashLose, 0)) != p.NewCluster {
					t.Errorf("killed at step %d, repeated, and then a power cut: the recovery is lost\n%s", step, out)
				}
				disk = disk.CrashClone([]memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom}[step%2], uint64(step))
				state := whose(disk)
				dirs := datadir.Of(dataDir, b.walDir)
				if dirs.CutOff(disk) {
					state = "cut off"
					before := b.disk
					b.disk = disk.CrashClone(memfs.CrashKeep, 1)
					if err := b.start(
						context.Background(),
					); err == nil ||
						!strings.Contains(err.Error(), "repeat `etcdutl recover apply`") {
						t.Fatalf("starting without a member: %v", err)
					}
					b.disk = before
				} else if ownDisk && dirs.HasCheckpoint(disk) && !wal.Exist(disk, dirs.WAL) {
					state = "no raft log" // the member refuses to start
				}
				seen[state]++
				if _, ok := util(disk, "apply", "plan", dataDir, "--yes"); !ok || state == "" || whose(disk) != p.NewCluster {
					t.Fatalf("step %d: state %q, second apply succeeded = %v, cluster %q; want success and cluster %q",
						step, state, ok, whose(disk), p.NewCluster)
				}
			}
			if seen[p.Cluster] == 0 || seen[p.NewCluster] == 0 {
				t.Errorf("states after power cuts: %v; want both the old and the new cluster", seen)
			}
			t.Log(seen)
		})
	}
}

// TestRecoverDamage flips bits in each file of a survivor. The survivor's report must then either show the
// same data or say what is damaged. In a third of the cases the newest checkpoint is missing too.
func TestRecoverDamage(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, plainSeed, 3, false)
		defer s.end()
		s.write(900)
		for _, b := range s.c.present() {
			b.powerCut(memfs.CrashLose)
		}
		b := s.c.nodes[0]
		s.c.must("its end", b.hasEnded)
		read := func(disk *memfs.Mem) (r lostquorum.Report, stderr string) {
			_, out, stderr := b.etcdutl(disk, "recover", "report", dataDir)
			if out != "" {
				must(t, json.Unmarshal([]byte(out), &r))
			}
			return r, stderr
		}
		want, _ := read(b.disk)
		// Random flips rarely hit data that only the newest checkpoint refers to, so one case for each segment
		// flips the last byte that the checkpoint covers.
		s.disk = b.disk
		ck, err := checkpoint.Read(b.disk, s.newest(snapDir, ".ckpt"))
		must(t, err)
		manifest, err := revlog.ParseManifest(ck.Log)
		must(t, err)
		ends := map[string]int64{}
		for _, segment := range manifest.Segments {
			ends[fmt.Sprintf("%016x.seg", segment.ID)] = segment.Bytes
		}
		seen := map[string]int{}
		for _, dir := range []string{"snap", "revlog", "wal"} {
			names, err := b.disk.List(memberDir + "/" + dir)
			must(t, err)
			for _, name := range names {
				for i := range 12 {
					s.disk = b.disk.CrashClone(memfs.CrashKeep, 1)
					file := memberDir + "/" + dir + "/" + name
					info, err := s.disk.Stat(file)
					must(t, err)
					if info.IsDir || info.Size == 0 {
						continue
					}
					at := s.c.rng.Int64N(min(4000, info.Size))
					if i == 1 && ends[name] > 0 {
						at = ends[name] - 1
					}
					must(t, s.disk.Corrupt(file, at, 1<<s.c.rng.IntN(8)))
					if newest := s.newest(snapDir, ".ckpt"); i%3 == 0 {
						s.remove(newest)
					}
					got, stderr := read(s.disk)
					switch {
					case got.Version == 0 && strings.Contains(stderr, "identifies the member"):
						seen["unknown"]++
					case got.Data == lostquorum.Damaged && got.Damage != "":
						seen[got.Data]++
					case !got.Log && got.Damage != "" && got.Revision <= want.Revision:
						seen["raft log"]++
					case got.Log && got.Revision == want.Revision && got.Hashes[len(got.Hashes)-1] == want.Hashes[len(want.Hashes)-1]:
						seen[got.Data]++
					default:
						t.Errorf("%s: report = %+v, stderr %q; want %+v", file, got, stderr, want)
					}
				}
			}
		}
		t.Log(seen)
		for _, kind := range []string{lostquorum.Whole, lostquorum.Rebuilt, lostquorum.Damaged, "raft log"} {
			if seen[kind] == 0 {
				t.Errorf("no damage had the result %q", kind)
			}
		}
	})
}
