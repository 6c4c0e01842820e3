package sim

import (
	"strings"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
)

func (s *scenario) acceptLoss() {
	s.t.Helper()
	request := &keelsonv1.BackupNowRequest{AcceptLoss: true}
	_, err := s.c.leader().Backups.BackupNow(operator.context(s.t.Context()), request)
	must(s.t, err)
}

// wantBackupProblem checks that a problem in the status contains the text or, if the text is empty, that there is none.
func (s *scenario) wantBackupProblem(when, text string) {
	s.t.Helper()
	got := strings.Join(s.backupStatus().Problems, "\n")
	if !strings.Contains(got, text) || text == "" && got != "" {
		s.t.Errorf("%s: the status has the problems %q, want %q", when, got, text)
	}
}

// TestVanishedBackups replaces the repository with an empty directory. No member may write to it, whether it was the
// leader or a follower before a power cut, and the log must continue without a gap when the repository is back.
func TestVanishedBackups(t *testing.T) {
	inBackedUp(t, 3, func(t *testing.T, s *scenario, b *bucket) {
		passTime(t.Context(), 5*time.Second)
		must(t, b.disk.Rename("/backups", "/away"))
		must(t, b.disk.MkdirAll("/backups"))
		check := func(when string) {
			t.Helper()
			s.compact(s.put("k"))
			passTime(t.Context(), 5*time.Second)
			s.wantBackupProblem(when, "--accept-loss")
			l := s.c.leader()
			if _, err := l.Backups.BackupNow(operator.context(t.Context()), &keelsonv1.BackupNowRequest{}); err == nil {
				t.Errorf("%s: BackupNow succeeded, want an error", when)
			}
			if f, _ := l.Backups.Figures(); f.Problems == 0 {
				t.Errorf("%s: the metrics show no problem, want one", when)
			}
			if objects, err := b.List(t.Context(), ""); len(objects) > 0 || err != nil {
				t.Fatalf("%s: the directory has %v with error %v, want nothing", when, objects, err)
			}
		}
		check("at first")
		for _, machine := range s.c.present() {
			machine.powerCut(memfs.CrashLose)
			s.revive(machine)
			s.c.allServe()
			p := machine.process.Load()
			s.c.must("the restarted member to lead", func() bool {
				if l := s.c.leader(); l != nil && l != p {
					_ = l.Server.Leader().TransferTo(t.Context(), p.ID())
				}
				return p.MakesBackups()
			})
			check("after a restart")
		}
		must(t, b.disk.RemoveAll("/backups"))
		must(t, b.disk.Rename("/away", "/backups"))
		passTime(t.Context(), 3*time.Second)
		s.wantBackupProblem("after the return", "")
		if g := s.saved(b, s.put("k")); g.Err() != nil || len(g.Bases) != 1 {
			t.Errorf("got %d bases and error %v, want one base and no gap", len(g.Bases), g.Err())
		}
	})
}

// TestAcceptLoss checks that each kind of loss is a problem until the operator accepts it, and not afterward.
func TestAcceptLoss(t *testing.T) {
	for name, lost := range map[string]func(*backup.Generation) string{
		"everything": func(g *backup.Generation) string { return g.ID.String() },
		"a base":     func(g *backup.Generation) string { return g.Bases[0].Name },
		"a log file": func(g *backup.Generation) string { return g.Logs[0].Name },
	} {
		t.Run(name, func(t *testing.T) {
			inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
				s.acceptLoss() // Nothing is lost yet, so this only takes a second base.
				must(t, b.disk.RemoveAll("/backups/"+lost(s.saved(b, s.put("k")))))
				if st := s.backupStatus(); len(st.Problems) == 0 {
					t.Errorf("the status after the loss is %v, want a problem", st)
				}
				s.acceptLoss()
				s.wantBackupProblem("after accepting the loss", "")
				machine := s.c.present()[0]
				s.stop(machine)
				s.revive(machine)
				g := s.saved(b, s.put("k"))
				_, err := backup.NewRepository(b.Store, nil).Verify(t.Context(), g.ID, memfs.NewMem(), "verifying")
				must(t, err)
			})
		})
	}
}

// TestRewoundBackups resets the repository to an earlier state that is consistent in itself. Both the status of an
// idle cluster and the next log file must make the member save the changes again at once.
func TestRewoundBackups(t *testing.T) {
	for _, trigger := range []string{"status", "write"} {
		t.Run(trigger, func(t *testing.T) {
			inBackedUp(t, 1, func(t *testing.T, s *scenario, b *bucket) {
				revision := s.put("k")
				logs := s.saved(b, revision).Logs
				must(t, b.Delete(t.Context(), logs[len(logs)-1].Name))
				if trigger == "status" {
					s.wantBackupProblem("after the reset", "has gone back")
				} else {
					revision = s.put("k")
				}
				passTime(t.Context(), 3*time.Second)
				if p, _ := s.restored(b, backup.Selector{}); p.Revision != revision {
					t.Errorf("latest is %s, want revision %d", p, revision)
				}
				s.wantBackupProblem("after the repair", "")
			})
		})
	}
}
