package authsvc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// dial returns the context of a new connection from the host with the given number.
func dial(ctx context.Context, host int) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, byte(host>>8), byte(host))}})
}

// stepper drives a queue with one slot, one request at a time and without goroutines.
type stepper struct {
	*hashQueue
	t     *testing.T
	paths map[*node]path // of the requests that wait or run
}

func newStepper(t *testing.T) *stepper { return &stepper{newHashQueue(1, true), t, map[*node]path{}} }

func (s *stepper) send(conn context.Context, name string) *node {
	p := pathOf(conn, "", name)
	request := s.enter(p)
	s.paths[request] = p
	return request
}

func (s *stepper) cancel(request *node) {
	s.leave(request)
	delete(s.paths, request)
}

func hasStarted(request *node) bool {
	select {
	case <-request.started:
		return true
	default:
		return false
	}
}

// finish ends the running request and returns it.
func (s *stepper) finish(proved bool) *node {
	s.t.Helper()
	for request, p := range s.paths {
		if hasStarted(request) {
			s.record(p, proved)
			s.cancel(request)
			return request
		}
	}
	s.t.Fatalf("none of %d requests is running, want one", len(s.paths))
	return nil
}

// wantTurn fails the running requests until the given one starts, and calls attack after each of them.
func (s *stepper) wantTurn(request *node, within int, attack func()) {
	s.t.Helper()
	for range within {
		if hasStarted(request) {
			return
		}
		s.finish(false)
		attack()
	}
	if !hasStarted(request) {
		s.t.Fatalf("the login is still waiting after %d other checks, want it to have started", within)
	}
}

// TestLoginPassesFlood checks how many wrong passwords are checked before root's login, while the flood continues.
func TestLoginPassesFlood(t *testing.T) {
	const flood = 300
	ctx := t.Context()
	shared, other := dial(ctx, 1), dial(ctx, 1)
	var open []context.Context
	for range flood {
		open = append(open, dial(ctx, 1))
	}
	for _, c := range []struct {
		name   string
		attack func(s *stepper, i int) // sends wrong login number i
		warmUp int                     // checks before root arrives on the shared connection
		within int
	}{
		{"another connection", func(s *stepper, _ int) { s.send(other, "root") }, 0, 3},
		{"another connection, new names", func(s *stepper, i int) { s.send(other, fmt.Sprint(i)) }, 0, 3},
		{"another address, new connections", func(s *stepper, _ int) { s.send(dial(ctx, 2), "root") }, 0, 3},
		{"the same connection, another name", func(s *stepper, _ int) { s.send(shared, "ann") }, 0, 3},
		{"many open connections", func(s *stepper, i int) { s.send(open[i%flood], "root") }, 2 * flood, 3},
		{"many addresses", func(s *stepper, i int) { s.send(dial(ctx, 2+i%flood), "root") }, 2 * flood, 3},
		// The queue cannot tell root from these floods, but root must not starve.
		{"new connections", func(s *stepper, _ int) { s.send(dial(ctx, 1), "root") }, 0, 2 * flood},
		{"the same connection and name", func(s *stepper, _ int) { s.send(shared, "root") }, 0, 2 * flood},
	} {
		// Each node alternates between two orders, so try both phases.
		for phase := range 2 {
			t.Run(fmt.Sprint(c.name, "/", phase), func(t *testing.T) {
				s, sent := newStepper(t), 0
				attack := func() {
					c.attack(s, sent)
					sent++
				}
				for range flood {
					attack()
				}
				for range c.warmUp + phase {
					s.finish(false)
					attack()
				}
				s.wantTurn(s.send(shared, "root"), c.within, attack)
			})
		}
	}
}

// TestLoginPassesBurstOfConnections checks that root does not wait for connections that arrived before it.
func TestLoginPassesBurstOfConnections(t *testing.T) {
	s := newStepper(t)
	for range 2000 {
		s.send(dial(t.Context(), 1), "root")
	}
	s.wantTurn(s.send(dial(t.Context(), 1), "root"), 2, func() {})
}

// TestResendingGainsNothing checks that a connection that has failed cannot become the latest newcomer by
// canceling its login and sending it again.
func TestResendingGainsNothing(t *testing.T) {
	s := newStepper(t)
	conns := make([]context.Context, 100)
	for i := range conns {
		conns[i] = dial(t.Context(), 1)
		s.send(conns[i], "root")
		s.finish(false)
	}
	for _, conn := range conns[1:] {
		s.send(conn, "root")
	}
	root := s.send(dial(t.Context(), 1), "root")
	last := s.send(conns[0], "root")
	s.wantTurn(root, 2, func() {
		s.cancel(last)
		last = s.send(conns[0], "root")
	})
}

// TestSuccessClearsFailure checks that a mistyped password does not count against a connection forever.
func TestSuccessClearsFailure(t *testing.T) {
	s, conn := newStepper(t), dial(t.Context(), 1)
	for _, proved := range []bool{false, true} {
		s.send(conn, "root")
		s.finish(proved)
	}
	for range 100 {
		s.send(dial(t.Context(), 1), "root")
	}
	s.wantTurn(s.send(conn, "root"), 2, func() {})
}

// TestQueueIsBounded checks that requests leave nothing behind but a limited number of failures.
func TestQueueIsBounded(t *testing.T) {
	s := newStepper(t)
	for i := range maxFailed {
		s.send(dial(t.Context(), i), "root")
		s.cancel(s.send(dial(t.Context(), i), "ann"))
		s.finish(false)
		if len(s.failed) > maxFailed {
			t.Fatalf("%d failures are remembered, want at most %d", len(s.failed), maxFailed)
		}
	}
	children := s.root.round.Len() + s.root.newcomers.Len()
	if len(s.groups) != 0 || children != 0 || s.free != 1 {
		t.Errorf("an idle queue has %d groups, %d children and %d free slots, want 0, 0 and 1",
			len(s.groups), children, s.free)
	}
}

// TestArrivalOrder checks the order with fair queueing turned off.
func TestArrivalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHashQueue(1, false)
		busy := q.enter(pathOf(t.Context(), "", ""))
		var got []int
		for i, host := range []int{1, 1, 1, 2, 3} {
			go func() {
				_ = q.do(t.Context(), pathOf(dial(t.Context(), host), "", "root"), func() bool {
					got = append(got, i)
					return true
				})
			}()
			synctest.Wait()
		}
		q.leave(busy)
		synctest.Wait()
		if want := []int{0, 1, 2, 3, 4}; !slices.Equal(got, want) {
			t.Errorf("the requests ran in the order %v, want %v", got, want)
		}
	})
}

// backlog is a Manager with authentication enabled, whose only hashing slot is in use until drain is called.
type backlog struct {
	*Manager
	busy      *node
	failures  *observer.ObservedLogs
	proposals chan proto.Message
}

func newBacklog(t *testing.T) *backlog {
	t.Helper()
	hash, err := auth.HashPassword("r", 4)
	must(t, err)
	b := &backlog{proposals: make(chan proto.Message, 1000)}
	f := &fake{users: storeOf(t, hash)}
	f.apply = func(m proto.Message) *state.AuthResult {
		b.proposals <- m
		return &state.AuthResult{Login: auth.Login{User: auth.Root, Revision: f.users.View().Revision()}}
	}
	b.Manager = newManager(t, f)
	core, failures := observer.New(zap.WarnLevel)
	b.cfg.Logger, b.failures = zap.New(core), failures
	b.hashing = newHashQueue(1, true)
	b.busy = b.hashing.enter(pathOf(t.Context(), "", ""))
	return b
}

// drain frees the slot and waits until all requests have ended.
func (b *backlog) drain() {
	b.hashing.leave(b.busy)
	synctest.Wait()
}

// start runs a request in a goroutine until it waits or ends.
func start(request func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- request() }()
	synctest.Wait()
	return done
}

func (b *backlog) login(ctx context.Context, password string) <-chan error {
	return start(func() error {
		_, err := b.Authenticate(ctx, &pb.AuthenticateRequest{Name: auth.Root, Password: password})
		return err
	})
}

func (b *backlog) addUser(ctx context.Context, name string) <-chan error {
	return start(func() error {
		_, _, err := b.AuthRequest(ctx, wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: name, Password: "a"})
		return err
	})
}

// TestCorrectLoginsAllSucceed checks that a backlog of correct logins is served, and that a change to the users
// during the wait does not make them repeat their work.
func TestCorrectLoginsAllSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		var logins []<-chan error
		for i := range 100 {
			logins = append(logins, b.login(dial(t.Context(), i%3), "r"))
		}
		must(t, b.cfg.Store.AddUser("ann", "", nil))
		b.drain()
		for _, done := range logins {
			must(t, <-done)
		}
		if len(b.proposals) != len(logins) {
			t.Errorf("%d logins made %d proposals, want one each", len(logins), len(b.proposals))
		}
	})
}

// TestCanceledRequestsAreNotHashed checks requests that are canceled while they wait, and before they arrive.
func TestCanceledRequestsAreNotHashed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		ctx, cancel := context.WithCancel(dial(t.Context(), 1))
		requests := []<-chan error{b.login(ctx, "wrong"), b.addUser(ctx, "ann")}
		cancel()
		synctest.Wait()
		if len(requests[0]) == 0 || len(requests[1]) == 0 {
			t.Error("a canceled request is still waiting for the slot, want it to have returned")
		}
		b.drain()
		for range 20 { // with a free slot, select could go either way
			requests = append(requests, b.login(ctx, "wrong"))
		}
		for i, done := range requests {
			if err := <-done; !errors.Is(err, context.Canceled) {
				t.Errorf("canceled request %d: got error %v, want %v", i, err, context.Canceled)
			}
		}
		if b.failures.Len() != 0 || len(b.proposals) != 0 {
			t.Errorf("canceled requests caused %d checks and %d proposals, want none", b.failures.Len(), len(b.proposals))
		}
		must(t, <-b.login(t.Context(), "r"))
	})
}

// TestOutcomesAreRecorded checks which requests count as failures for their connection.
func TestOutcomesAreRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		b.drain()
		for _, c := range []struct {
			name, sender string
			send         func(context.Context, string) <-chan error
			argument     string
			failed       bool
		}{
			{"a wrong password", "", b.login, "wrong", true},
			{"a correct password", "", b.login, "r", false},
			{"a new user without a token", "", b.addUser, "ann", true},
			{"a new user with a token", auth.Root, b.addUser, "ann", false},
		} {
			ctx := caller.WithToken(dial(t.Context(), 1), c.sender)
			<-c.send(ctx, c.argument)
			_, failed := b.hashing.failed[pathOf(ctx, c.sender, "")[1]]
			if failed != c.failed {
				t.Errorf("after %s, the connection counts as failed = %v, want %v", c.name, failed, c.failed)
			}
		}
	})
}

// TestUserPassesStrangers checks that a request with a token does not wait for anonymous requests from its address,
// even if they use the same connection and name.
func TestUserPassesStrangers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, conn := newBacklog(t), dial(t.Context(), 1)
		// The strangers' requests never finish, so the user's request succeeds only if it gets the second turn.
		stranger := func() *node { return b.hashing.enter(pathOf(conn, "", "ann")) }
		first := stranger()
		stranger()
		done := b.addUser(caller.WithToken(conn, auth.Root), "ann")
		stranger()
		b.drain()
		b.hashing.leave(first)
		synctest.Wait()
		if len(done) == 0 {
			t.Fatal("the user's request is still waiting after one anonymous request, want it to have finished")
		}
		must(t, <-done)
	})
}

// TestLoginWithoutAuthDoesNotWait checks that clients learn at once that they need no token.
func TestLoginWithoutAuthDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBacklog(t)
		b.cfg.Store = auth.NewStore()
		if err := <-b.login(t.Context(), "r"); !errors.Is(err, errs.ErrAuthNotEnabled) {
			t.Errorf("login with authentication disabled: got error %v, want %v", err, errs.ErrAuthNotEnabled)
		}
	})
}
