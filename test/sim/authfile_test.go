package sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/auth"
)

// usersFile is the content of --auth-file and of the one password file that it names.
type usersFile struct {
	text, password string
	stored         string // what storedUsers returns once the file is in force
}

var (
	firstUsers = usersFile{
		text: `{roles: {app: [{permission: read, prefix: a}], old: []},
			users: {root: {roles: [root]}, ann: {password-file: password, roles: [app, old]}, bob: {}}}`,
		password: "one",
		stored:   `ann[app old] bob[] root[root] app[READ a] old[]`,
	}
	// secondUsers differs from firstUsers by every kind of change.
	secondUsers = usersFile{
		text: `{prune: true, roles: {app: [{permission: write, key: b}], new: []},
			users: {root: {roles: [root]}, ann: {password-file: password, roles: [new]},
			bob: {password-file: password}}}`,
		password: "two",
		stored:   `ann[new] bob[] root[root] app[WRITE b] new[]`,
	}
)

func storedUsers(v *auth.View) string {
	var all []string
	for _, name := range v.Users() {
		roles, _ := v.RolesOf(name)
		all = append(all, fmt.Sprint(name, roles))
	}
	for _, name := range v.Roles() {
		var texts []string
		permissions, _ := v.PermissionsOf(name)
		for _, p := range permissions {
			texts = append(texts, fmt.Sprintf("%v %s", p.PermType, p.Key))
		}
		all = append(all, fmt.Sprint(name, texts))
	}
	return strings.Join(all, " ")
}

// authScenario is a cluster of three members that run with --auth-file.
type authScenario struct{ *scenario }

// withAuthFiles starts one member for each file, and calls the test function without waiting for them.
func withAuthFiles(t *testing.T, files [3]usersFile, test func(s authScenario)) {
	synctest.Test(t, func(t *testing.T) {
		s := authScenario{&scenario{t: t, c: newCluster(plainSeed, len(files), nothing)}}
		defer s.end()
		s.c.configure = func(cfg *config.Config) { cfg.Auth.File = "users.yaml" }
		for i, b := range s.c.present() {
			s.give(files[i], b)
			s.revive(b)
		}
		test(s)
	})
}

// withFirstUsers calls the test function once firstUsers is in force. The nodes are sorted by member ID, so the first
// one acts.
func withFirstUsers(t *testing.T, test func(s authScenario, nodes []*node)) {
	withAuthFiles(t, [3]usersFile{firstUsers, firstUsers, firstUsers}, func(s authScenario) {
		s.awaitInForce(firstUsers, s.c.present()...)
		test(s, s.byID())
	})
}

func (s authScenario) byID() []*node {
	return slices.SortedFunc(slices.Values(s.c.present()), func(a, b *node) int {
		return cmp.Compare(a.process.Load().ID(), b.process.Load().ID())
	})
}

// give durably writes the files on some machines.
func (s authScenario) give(f usersFile, nodes ...*node) {
	for _, b := range nodes {
		must(s.t, vfs.WriteFile(b.disk, "users.yaml", []byte(strings.ReplaceAll(f.text, "\t", " "))))
		must(s.t, vfs.WriteFile(b.disk, "password", []byte(f.password)))
		must(s.t, b.disk.SyncDir("."))
	}
}

func (b *node) users() *auth.View { return b.process.Load().Server.Machine().Auth.View() }

func (b *node) isOpen() bool { return b.process.Load().Closed.Check(nil) == nil }

// await polls often enough to see each step of a plan.
func (s authScenario) await(what string, f func() bool) {
	s.t.Helper()
	for end := s.c.now() + int64(patience); !f(); passTime(context.Background(), time.Millisecond) {
		if s.c.now() > end {
			s.t.Fatalf("waited %v for %s", patience, what)
		}
	}
}

func (s authScenario) wantStored(f usersFile, b *node) {
	s.t.Helper()
	v := b.users()
	if got, err := storedUsers(v), v.CheckPassword("ann", f.password); got != f.stored || err != nil {
		s.t.Fatalf("%s has %q, and the password %q gives %v; want %q and no error",
			b.name, got, f.password, err, f.stored)
	}
}

// awaitInForce waits until the members are open and report that their file is in force, and checks that it is f.
func (s authScenario) awaitInForce(f usersFile, nodes ...*node) {
	s.t.Helper()
	for _, b := range nodes {
		s.c.must("the file to be in force on "+b.name, func() bool {
			return b.isOpen() && b.process.Load().AuthFile.InForce() &&
				b.users().CheckPassword("ann", f.password) == nil
		})
		s.wantStored(f, b)
	}
}

func (s authScenario) awaitStatus(b *node, want string) {
	s.t.Helper()
	s.c.must(fmt.Sprintf("%s to report %q", b.name, want), func() bool {
		return strings.Contains(b.process.Load().AuthFile.Describe(operator.context(s.t.Context())), want)
	})
}

// wantNoChange lets more time pass than any wait of a member takes, and checks that the store stays at a revision.
func (s authScenario) wantNoChange(b *node, revision uint64) {
	s.t.Helper()
	passTime(s.t.Context(), 12*time.Second)
	if got := b.users().Revision(); got != revision {
		s.t.Fatalf("the auth revision is %d, want it to stay at %d; the store has %s",
			got, revision, storedUsers(b.users()))
	}
}

func (s authScenario) byHand(r authRequest) {
	s.t.Helper()
	s.c.must("a manual change", func() bool { return s.c.askForUsers(s.c.rng, r) == nil })
}

// restartAll cuts the power of all machines and starts them again.
func (s authScenario) restartAll(between func()) {
	for _, b := range s.c.present() {
		b.powerCut(crashMode(s.c.rng))
	}
	between()
	for _, b := range s.c.present() {
		s.revive(b)
	}
}

// wantAppliedBeforeOpen checks that no member is open at any time at which its store differs from f.
func (s authScenario) wantAppliedBeforeOpen(f usersFile) {
	s.t.Helper()
	closed := s.c.present()
	s.await("all members to open", func() bool {
		closed = slices.DeleteFunc(closed, func(b *node) bool {
			open := b.isOpen()
			if open {
				s.wantStored(f, b)
			}
			return open
		})
		return len(closed) == 0
	})
}

func TestAuthFileRestartsChangeNothing(t *testing.T) {
	restarts := 100
	if testing.Short() {
		restarts = 6
	}
	withFirstUsers(t, func(s authScenario, nodes []*node) {
		revision := nodes[0].users().Revision()
		for i := range restarts {
			b := nodes[i%len(nodes)]
			if i%2 == 0 {
				s.stop(b)
			} else {
				b.powerCut(crashMode(s.c.rng))
			}
			s.revive(b)
			s.awaitInForce(firstUsers, b)
		}
		s.wantNoChange(nodes[0], revision)
	})
}

// TestAuthFilePowerCuts cuts the power after each step, first of setting up authentication and then of a change.
func TestAuthFilePowerCuts(t *testing.T) {
	skipIfShort(t)
	const setupSteps, changeSteps = 9, 10
	for step := range uint64(changeSteps) {
		withAuthFiles(t, [3]usersFile{firstUsers, firstUsers, firstUsers}, func(s authScenario) {
			nodes := s.byID()
			actor := nodes[0]
			s.await("a step of the setup", func() bool { return actor.users().Revision() > 1+min(step, setupSteps-1) })
			s.restartAll(func() {})
			s.wantAppliedBeforeOpen(firstUsers)
			s.awaitInForce(firstUsers, nodes...)

			revision := actor.users().Revision()
			s.give(secondUsers, nodes...)
			s.await("a step of the change", func() bool { return actor.users().Revision() > revision+step })
			if step%2 == 0 {
				s.restartAll(func() {})
				s.wantAppliedBeforeOpen(secondUsers)
				return
			}
			actor.powerCut(memfs.CrashLose)
			s.awaitInForce(secondUsers, nodes[1:]...)
		})
	}
}

func TestAuthFilesThatDifferChangeNothing(t *testing.T) {
	withAuthFiles(t, [3]usersFile{firstUsers, secondUsers, firstUsers}, func(s authScenario) {
		nodes := s.c.present()
		s.awaitStatus(nodes[0], "member m1 has a different or invalid file")
		s.wantNoChange(nodes[0], 1)
		if slices.ContainsFunc(nodes, (*node).isOpen) {
			s.t.Error("a member is open although authentication is off")
		}
		s.give(firstUsers, nodes[1])
		s.wantAppliedBeforeOpen(firstUsers)
	})
}

// TestAuthFileRollout restarts one member after another with a new file, and waits for each to open, as Kubernetes
// does. It tries both orders, because the member with the lowest ID acts.
func TestAuthFileRollout(t *testing.T) {
	newPassword := firstUsers
	newPassword.password = "three"
	for _, next := range []usersFile{secondUsers, newPassword} {
		for _, reverse := range []bool{false, true} {
			withFirstUsers(t, func(s authScenario, nodes []*node) {
				if reverse {
					slices.Reverse(nodes)
				}
				for i, b := range nodes {
					s.stop(b)
					s.give(next, b)
					s.revive(b)
					if !s.c.until(5*time.Second, b.isOpen) {
						s.t.Fatalf("%s is closed after 5s, want it open: %v", b.name, b.process.Load().Closed.Active())
					}
					if i == 0 && next == secondUsers {
						s.wantNoChange(b, b.users().Revision())
						s.wantStored(firstUsers, b)
					}
				}
				s.awaitInForce(next, nodes...)
			})
		}
	}
}

// TestAuthFileAfterRestore starts all members on a store that is older than their file.
func TestAuthFileAfterRestore(t *testing.T) {
	withFirstUsers(t, func(s authScenario, nodes []*node) {
		s.restartAll(func() { s.give(secondUsers, nodes...) })
		s.wantAppliedBeforeOpen(secondUsers)
	})
}

// TestAuthFileWithSilentMember checks that a connected member that does not report its file prevents changes, but does
// not keep a starting member closed.
func TestAuthFileWithSilentMember(t *testing.T) {
	withFirstUsers(t, func(s authScenario, nodes []*node) {
		revision := nodes[0].users().Revision()
		s.stop(nodes[0])
		s.stop(nodes[2])
		s.give(secondUsers, nodes...)
		nodes[2].rejectPath = peerapi.AuthFilePath
		s.revive(nodes[2])
		s.revive(nodes[0])
		s.c.must("the member to open", nodes[0].isOpen)
		s.awaitStatus(nodes[0], "does not say which file it has")
		s.wantNoChange(nodes[0], revision)

		nodes[2].powerCut(memfs.CrashLose)
		s.awaitInForce(secondUsers, nodes[:2]...)
	})
}

func TestAuthFileAndManualChanges(t *testing.T) {
	withFirstUsers(t, func(s authScenario, nodes []*node) {
		s.byHand(authRequest{wire.KindAuthUserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "app"}})
		s.awaitStatus(nodes[0], `the first difference is to grant role "app" to user "ann"`)
		s.wantNoChange(nodes[0], nodes[0].users().Revision())
		if got := nodes[0].process.Load().AuthFile.Describe(s.t.Context()); strings.Contains(got, `"ann"`) {
			s.t.Errorf("an anonymous client is told %q, want no user names", got)
		}

		s.stop(nodes[2])
		s.revive(nodes[2])
		s.c.must("the member to open", nodes[2].isOpen)
		s.wantStored(firstUsers, nodes[2])

		// A member without the flag would propose this.
		s.byHand(authRequest{wire.KindAuthDisable, &pb.AuthDisableRequest{}})
		s.await("authentication to be off", func() bool { return !nodes[2].users().Enabled() })
		if nodes[2].isOpen() {
			s.t.Error("the member is open although authentication is off")
		}
		s.awaitInForce(firstUsers, nodes...)
	})
}

func TestAuthFileThatIsDamaged(t *testing.T) {
	withFirstUsers(t, func(s authScenario, nodes []*node) {
		revision := nodes[0].users().Revision()
		// Each of these files would delete users, but none lasts for two readings.
		for i := range 6 {
			s.give(usersFile{text: fmt.Sprintf("{prune: true, users: {root: {roles: [root]}, u%d: {}}}", i)}, nodes...)
			passTime(s.t.Context(), 900*time.Millisecond)
		}
		s.give(usersFile{}, nodes...)
		s.awaitStatus(nodes[0], "the file is empty")
		s.restartAll(func() {})
		s.wantAppliedBeforeOpen(firstUsers)
		s.wantNoChange(nodes[0], revision)
		for _, b := range nodes {
			if err := b.ending(); err != nil {
				s.t.Errorf("%s exits with %v, want it to run because authentication is on", b.name, err)
			}
		}
	})
}

// ending returns the error with which the member wants to exit, or nil.
func (b *node) ending() error {
	select {
	case err := <-b.process.Load().Ended():
		return err
	default:
		return nil
	}
}

// TestAuthFileOnJoining checks that a new member catches up before it decides whether authentication is off.
func TestAuthFileOnJoining(t *testing.T) {
	for name, configure := range map[string]func(*config.Config){
		"missing file":  func(cfg *config.Config) { cfg.Auth.File = "missing.yaml" },
		"root password": func(cfg *config.Config) { cfg.Auth.RootPasswordVariable = "ETCD_ROOT_PASSWORD" },
	} {
		withFirstUsers(t, func(s authScenario, _ []*node) {
			s.c.locked, s.c.configure = true, configure
			b := s.c.expect()
			b.joined()
			s.c.must("the learner to start", func() bool { return b.start(context.Background()) == nil })
			select {
			case <-b.process.Load().Ready():
				s.wantStored(firstUsers, b)
			case err := <-b.process.Load().Ended():
				s.t.Errorf("%s: the learner exits with %v, want it to serve", name, err)
			}
		})
	}
}
