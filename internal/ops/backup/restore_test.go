package backup_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// TestEveryRevision restores each revision by number and by time, before and after the log files are merged.
func TestEveryRevision(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	logs(c, 3)
	c.Compact(6)
	logs(c, 1)
	c.Base()
	c.Compact(c.Revision())
	logs(c, 3)
	last := c.Revision()

	points := map[int64]backup.Point{}
	check := func() {
		t.Helper()
		f.mustRestore(c, 1)
		must(t, f.verify(1))
		for revision := int64(1); revision < last; revision++ {
			justBeforeNext := backuptest.Start.Add(time.Duration(revision)*time.Second - time.Microsecond)
			p, err := f.restoreTo(c, backup.Selector{Time: justBeforeNext})
			if err != nil || p.Revision != revision {
				t.Fatalf("restoring the time just before revision %d gave %v, %v", revision+1, p, err)
			}
			if earlier, ok := points[revision]; ok && earlier != p {
				t.Errorf("the restore point of revision %d changed from %v to %v", revision, earlier, p)
			}
			points[revision] = p
		}
	}
	check()
	c.Now = c.Now.Add(3 * time.Hour)
	logs(c, 1)
	replaced, err := c.Writer.Merge(t.Context())
	if left := f.names("/log/"); replaced != 7 || len(left) != 3 || err != nil {
		t.Fatalf("Merge() = %d, %v and left %q; want 7 replaced, and one file on each side of the base plus the newest",
			replaced, err, left)
	}
	check()
}

// TestCompactionIsRestored checks that a restored state has no more history than the cluster had.
func TestCompactionIsRestored(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	logs(c, 10)
	c.Compact(25)
	c.Log()
	s, err := f.reader().Open(t.Context(), c.Point(), memfs.NewMem(), "scratch")
	must(t, err)
	defer s.Close()
	if s.Content.CompactRev != 25 {
		t.Errorf("the restored compaction revision is %d, want 25", s.Content.CompactRev)
	}
	must(t, errors.Join(c.Compare(s), s.Compact(t.Context(), c.Revision()), c.Compare(s), s.TryRestore(t.Context())))
}

// TestChangesWithoutRevisions checks that two points at one revision can differ in their leases.
func TestChangesWithoutRevisions(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	before := c.Point()
	c.Grant()
	c.Log()
	latest, err := f.resolve(backup.Selector{Revision: 1})
	must(t, err)
	for p, want := range map[backup.Point]int{before: 0, latest.Point: 1} {
		s, err := f.reader().Open(t.Context(), p, memfs.NewMem(), "scratch")
		must(t, err)
		if got := len(s.Content.Leases); got != want {
			t.Errorf("%v has %d leases, want %d", p, got, want)
		}
		must(t, s.Close())
	}
}

// TestUsersChangeAfter checks that a restore can tell whether its users may be older than its keys.
func TestUsersChangeAfter(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	first := c.Point()
	logs(c, 1)
	before := c.Point()
	c.AddRole("reader")
	logs(c, 1)
	within := backup.Point{Generation: 1, Revision: before.Revision + 2, Index: before.Index}
	for p, want := range map[backup.Point]bool{first: false, before: true, within: true, c.Point(): false} {
		s, err := f.reader().Open(t.Context(), p, memfs.NewMem(), "scratch")
		must(t, err)
		next, err := f.reader().UsersChangeAfter(t.Context(), s)
		if (next != nil) != want || err != nil {
			t.Errorf("UsersChangeAfter(%v) = %+v, %v; want a segment: %v", p, next, err, want)
		}
		must(t, s.Close())
	}
}

// TestTampering changes each object in several ways. Verify must notice every change, and a restore must either
// fail or return the right state.
func TestTampering(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		intact := newFixture(t, encrypted)
		c := intact.start(1, 0, 0)
		logs(c, 2)
		c.Base()
		logs(c, 2)
		// The attacker's cluster has the same generation, names and times, but another key or none.
		attacker := newFixture(t, false)
		evil := backuptest.NewCluster(t, 1)
		evil.ValueBytes++
		evil.Connect(attacker.writer()).Base()
		logs(evil, 5)

		names := intact.names("")
		for i, name := range names {
			b, other := intact.objects[name], names[(i+1)%len(names)]
			changes := map[string]func(objects map[string][]byte){
				"delete":   func(o map[string][]byte) { delete(o, name) },
				"empty":    func(o map[string][]byte) { o[name] = nil },
				"truncate": func(o map[string][]byte) { o[name] = b[:len(b)-1] },
				"extend":   func(o map[string][]byte) { o[name] = append(slices.Clone(b), 0) },
				"swap":     func(o map[string][]byte) { o[name], o[other] = o[other], o[name] },
				"copy":     func(o map[string][]byte) { o[name+"x"] = b },
				"flip": func(o map[string][]byte) {
					o[name] = slices.Clone(b)
					o[name][len(b)*3/4] ^= 1
				},
			}
			if encrypted {
				changes["forge"] = func(o map[string][]byte) {
					forged := attacker.names("")[i%len(attacker.objects)]
					o[forged] = attacker.objects[forged]
				}
			}
			for how, change := range changes {
				t.Run(fmt.Sprintf("encrypted=%v/%s/%d", encrypted, how, i), func(t *testing.T) {
					f := intact.clone(t)
					change(f.objects)
					wantError(t, "Verify after a change to "+name, f.verify(1))
					if p, err := f.restoreTo(c, backup.Selector{}); err == nil && p != c.Point() {
						t.Errorf("after a change to %s, latest is %v, want %v or an error", name, p, c.Point())
					}
					_, _ = f.restoreTo(c, backup.Selector{Revision: 6})
				})
			}
		}
	}
}

// TestGap checks what happens when a log file is missing.
func TestGap(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	logs(c, 1)
	before := c.Point()
	logs(c, 3)
	delete(f.objects, f.names("/log/")[1])

	_, err := f.resolve(backup.Selector{})
	wantError(t, "resolving latest", err, "9 revisions lie beyond", before.String())
	_, err = f.resolve(backup.Selector{Time: c.Now})
	wantError(t, "resolving a time beyond the gap", err, before.String())
	s, err := backup.ParseSelector(before.String())
	must(t, err)
	_, err = f.restoreTo(c, s)
	must(t, err)

	c.Base()
	f.mustRestore(c, c.Revision())
	_, err = f.resolve(backup.Selector{Time: c.Now.Add(-2 * time.Second)})
	wantError(t, "resolving a time within the gap", err, before.String(), c.Point().String())
	wantError(t, "Verify", f.verify(1), "between revision 4", "revision 13")
}

// TestReplayedObjects checks that putting back an older version of an object neither hides lost files nor makes a
// member delete a base.
func TestReplayedObjects(t *testing.T) {
	f := newFixture(t, true)
	versions := map[string][]byte{}
	f.fail = func(_, name string) error {
		if versions[name] == nil {
			versions[name] = f.objects[name]
		}
		return nil
	}
	c := f.start(1, 0, 0)
	logs(c, 2)
	lost := f.names("/log/")
	c.Base()
	logs(c, 1)

	hidden, heartbeat := f.clone(t), f.names("heartbeat")[0]
	hidden.objects[heartbeat] = versions[heartbeat]
	for _, name := range lost {
		delete(hidden.objects, name)
	}
	wantError(t, "Verify with the first heartbeat", hidden.verify(1), "between revision 1")

	manifest, snapshot := f.names("manifest")[0], f.names("snapshot")[0]
	f.objects[manifest] = versions[manifest]
	c.Connect(f.writer()).Base()
	if f.objects[snapshot] == nil {
		t.Error("a base was deleted because its incomplete manifest had been put back")
	}
	wantError(t, "Verify with an incomplete manifest", f.verify(1), "earlier version")
}

// TestDigestIsKeyed checks that nobody without a key can compute the digest of a guessed state.
func TestDigestIsKeyed(t *testing.T) {
	f := newFixture(t, true)
	digest := func(r *backup.Repository) string { return r.NewDigester().Digest() }
	want := digest(f.writer())
	if got := digest(f.reader()); got != want {
		t.Errorf("the restore key gives the digest %s, but the member key gives %s", got, want)
	}
	if digest(newFixture(t, false).writer()) == want || digest(newFixture(t, true).writer()) == want {
		t.Errorf("the digest %s does not depend on the key", want)
	}
}

// TestOpenWorksAroundDamage checks that a damaged base is replaced by an older one and the log files after it.
func TestOpenWorksAroundDamage(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	logs(c, 2)
	c.Base()
	logs(c, 1)
	damaged := f.objects[f.names("snapshot")[1]]
	damaged[len(damaged)/2] ^= 1
	s, err := f.reader().Open(t.Context(), c.Point(), memfs.NewMem(), "scratch")
	must(t, err)
	defer s.Close()
	must(t, c.Compare(s))
	if len(s.Skipped) != 1 {
		t.Errorf("Open skipped %v, want the damaged base", s.Skipped)
	}
}

// TestWrongDigest checks that an authentic log file is rejected if it does not lead to the state that it names.
// A member writes such a file if it continues a chain that is not its own.
func TestWrongDigest(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	logs(c, 1)
	other := backuptest.NewCluster(t, 2)
	other.Write(6)
	other.Grant()
	other.Writer, other.Tip = c.Writer, c.Tip
	other.Log()
	_, err := f.restoreTo(c, backup.Selector{Revision: 5})
	wantError(t, "restoring a revision within the file", err, "digest")
	wantError(t, "Verify", f.verify(1), "digest")
}

// TestBranches checks that overlapping files are accepted if they agree, and reported if they do not.
func TestBranches(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	fork := c.Tip
	logs(c, 1)
	branch := c.Point()
	c.Tip = fork // A new leader has not seen the file.
	c.Connect(f.writer())
	logs(c, 2)
	f.mustRestore(c, 1)
	must(t, errors.Join(c.Check(t.Context(), f.reader(), branch), f.verify(1)))

	clone := backuptest.NewCluster(t, 2)
	clone.Writer, clone.Tip = c.Writer, fork
	logs(clone, 1)
	wantError(t, "Verify", f.verify(1), "a copy of the cluster")
}

// TestIncompleteSegment checks that a log file is not stored if revisions are missing from it.
func TestIncompleteSegment(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	c.Write(2)
	to := c.Position()
	to.Revision++
	if err := c.TryLog(to); !errors.Is(err, backup.ErrIncomplete) || len(f.names("/log/")) > 0 {
		t.Errorf("WriteLog returned %v and stored %q, want ErrIncomplete and no file", err, f.names("/log/"))
	}
}

// TestRecheck checks that a member finds damage without the restore key, and notices when it has been fixed.
func TestRecheck(t *testing.T) {
	f := newFixture(t, true)
	logs(f.start(1, 0, 0), 2)
	r := f.writer()
	for _, name := range []string{f.names("/log/")[0], f.names("snapshot")[0]} {
		b := f.objects[name]
		for _, damaged := range []bool{true, false} {
			b[len(b)-100] ^= 1
			_, err := r.Recheck(t.Context(), 1, nil)
			must(t, err)
			g, err := r.Generation(t.Context(), 1)
			must(t, err)
			if (g.Err() != nil) != damaged {
				t.Errorf("with damage to %s set to %v, the generation's error is %v", name, damaged, g.Err())
			}
		}
	}
}

// TestKeys checks the uses of each key file, including after a rotation.
func TestKeys(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	logs(c, 1)
	for name, b := range f.objects {
		if bytes.Contains(b, []byte("key 0-")) {
			t.Errorf("%s has a key in plaintext", name)
		}
	}
	for _, key := range []*backup.Key{nil, f.member} {
		if err := c.Check(t.Context(), backup.NewRepository(f, key), c.Point()); !errors.Is(err, backup.ErrKeyNeeded) {
			t.Errorf("a restore without the restore key returned %v, want ErrKeyNeeded", err)
		}
	}
	_, _, err := backup.NewRepository(f, nil).NewWriter(t.Context(), c.Config)
	wantError(t, "NewWriter without a key", err, "--backup-key")

	disk := memfs.NewMem()
	member, restore, err := backup.GenerateKeys(f.restore)
	must(t, errors.Join(err, vfs.WriteFile(disk, "member", member), vfs.WriteFile(disk, "restore", restore)))
	_, err = backup.ReadMemberKey(disk, "restore")
	wantError(t, "reading a restore key as a member key", err, "does not belong on a member")
	_, err = backup.ReadRestoreKey(disk, "member")
	wantError(t, "reading a member key as a restore key", err, "cannot decrypt")
	must(t, vfs.WriteFile(disk, "two", slices.Concat(member, member)))
	_, err = backup.ReadMemberKey(disk, "two")
	wantError(t, "reading two member keys from one file", err, "does not belong")
	f.member, err = backup.ReadMemberKey(disk, "member")
	must(t, err)
	f.restore, err = backup.ReadRestoreKey(disk, "restore")
	must(t, err)
	logs(c.Connect(f.writer()), 1)
	f.mustRestore(c, 1)
	must(t, f.verify(1))
}

// TestEmptiedStore checks that a Writer does not continue in a store that has lost its backups.
func TestEmptiedStore(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	clear(f.objects)
	c.Write(1)
	if err := c.TryLog(c.Position()); !errors.Is(err, backup.ErrGone) || len(f.objects) > 0 {
		t.Errorf("WriteLog returned %v and stored %q, want ErrGone and nothing", err, f.names(""))
	}
}

// FuzzObject checks that no content of an object makes a reader panic or return a wrong state.
func FuzzObject(f *testing.F) {
	f.Add(uint8(0), uint16(0), []byte("KEELBKUP\x02\x00H\xff\xff\xff\xff"))
	f.Add(uint8(4), uint16(400), []byte("D\x00\x00\x10\x00"))
	f.Fuzz(func(t *testing.T, object uint8, keep uint16, tail []byte) {
		repo := newFixture(t, false)
		c := repo.start(1, 0, 0)
		logs(c, 2)
		name := repo.names("")[int(object)%len(repo.objects)]
		b := repo.objects[name]
		repo.objects[name] = slices.Concat(b[:min(int(keep), len(b))], tail)
		_, _ = repo.restoreTo(c, backup.Selector{})
		if err := repo.verify(1); err != nil && strings.ContainsRune(err.Error(), 0x1b) {
			t.Errorf("Verify's error %q has an escape character", err)
		}
	})
}
