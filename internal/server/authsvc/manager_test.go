package authsvc

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// fake is a Member that passes proposals to a function instead of a raft log.
type fake struct {
	apply func(m proto.Message) *state.AuthResult
	users *auth.Store
}

func (f *fake) Linearize(context.Context) error { return nil }
func (f *fake) AuthRevision(uint64)             {}

func (f *fake) Propose(_ context.Context, _ wire.Kind, m proto.Message) (*state.Result, error) {
	return &state.Result{Auth: f.apply(m)}, nil
}

// Now takes a client's token as the name of its user.
func (f *fake) Now(c caller.Client) (auth.Caller, error) {
	name, _ := c.Metadata(caller.MetaToken)
	return f.users.View().For(&auth.Identity{Name: name}), nil
}

func newManager(t *testing.T, f *fake) *Manager {
	t.Helper()
	tokens, err := auth.NewTokens(
		auth.TokenConfig{Kind: "simple", Now: func() time.Time { return time.Time{} }, Secret: rand.Reader},
	)
	must(t, err)
	if f.users == nil {
		f.users = auth.NewStore()
	}
	return New(Config{
		Store: f.users, Tokens: tokens, Options: Options{BcryptCost: 4}, Member: f, Metrics: f, Logger: zap.NewNop(),
		FairQueueing: true, Callers: f, Header: func(int64) *pb.ResponseHeader { return nil },
	})
}

// storeOf returns a store with authentication enabled and the hash of root's password.
func storeOf(t *testing.T, hash string) *auth.Store {
	t.Helper()
	s := auth.NewStore()
	must(t, s.AddUser(auth.Root, hash, nil))
	must(t, s.GrantRole(auth.Root, auth.Root))
	must(t, s.Enable())
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestPasswordsStayHere checks that the log gets the hash of a password and never the password.
func TestPasswordsStayHere(t *testing.T) {
	for _, c := range []struct {
		name   string
		kind   wire.Kind
		m      proto.Message
		hashed string // the password whose hash must be in the log
		hash   string // the hash that must be in the log, if no new hash is computed
	}{
		{"new user", wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Password: "a", HashedPassword: "x"}, "a", ""},
		{"new user without a password", wire.KindAuthUserAdd,
			&pb.AuthUserAddRequest{
				Password:       "a",
				HashedPassword: "x",
				Options:        &authpb.UserAddOptions{NoPassword: true},
			}, "", ""},
		{"change", wire.KindAuthUserChangePassword, &pb.AuthUserChangePasswordRequest{Password: "b", HashedPassword: "x"}, "b", ""},
		{"change to a hash", wire.KindAuthUserChangePassword, &pb.AuthUserChangePasswordRequest{HashedPassword: "x"}, "", "x"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var password, hash string
			m := newManager(t, &fake{apply: func(m proto.Message) *state.AuthResult {
				r := m.(interface {
					GetPassword() string
					GetHashedPassword() string
				})
				password, hash = r.GetPassword(), r.GetHashedPassword()
				return &state.AuthResult{}
			}})
			_, _, err := m.AuthRequest(t.Context(), c.kind, c.m)
			must(t, err)
			if password != "" {
				t.Errorf("the password %q is in the log", password)
			}
			if c.hashed == "" {
				if hash != c.hash {
					t.Errorf("the hash %q is in the log, want %q", hash, c.hash)
				}
			} else if err := storeOf(t, hash).View().CheckPassword(auth.Root, c.hashed); err != nil {
				t.Errorf("the hash %q is in the log: %v", hash, err)
			}
		})
	}
}

// TestStaleCheckIsRepeated checks that a user cannot log in with the old password if the password changes while it
// is being checked.
func TestStaleCheckIsRepeated(t *testing.T) {
	old, err := auth.HashPassword("old", 4)
	must(t, err)
	f := &fake{}
	m := newManager(t, f)
	m.cfg.Store = storeOf(t, old)
	f.apply = func(proto.Message) *state.AuthResult {
		must(t, m.cfg.Store.ChangePassword(auth.Root, ""))
		return &state.AuthResult{Login: auth.Login{User: auth.Root, Revision: m.cfg.Store.View().Revision()}}
	}
	_, err = m.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: auth.Root, Password: "old"})
	if !errors.Is(err, errs.ErrAuthFailed) {
		t.Fatalf("Authenticate during a password change: got error %v, want %v", err, errs.ErrAuthFailed)
	}
}

// TestTokensEnd checks that logins from before startup create no tokens, and that later tokens are invalidated
// when passwords may have changed.
func TestTokensEnd(t *testing.T) {
	login := func(user string) *state.AuthResult {
		return &state.AuthResult{Login: auth.Login{User: user, Word: user}}
	}
	for _, c := range []struct {
		name string
		end  func(m *Manager)
		left bool
	}{
		{"not yet", func(*Manager) {}, true},
		{"another state", (*Manager).Installed, false},
		{"authentication is off", func(m *Manager) { m.Applied(9, 2, &state.AuthResult{Disabled: true}) }, false},
		{"the user changed", func(m *Manager) { m.Applied(9, 2, &state.AuthResult{Outdated: "ann"}) }, false},
		{"another user changed", func(m *Manager) { m.Applied(9, 2, &state.AuthResult{Outdated: "bob"}) }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newManager(t, &fake{})
			m.cfg.Recovered, m.cfg.RecoveredTerm = 7, 2
			m.Applied(6, 3, login("new"))
			if _, ok := m.cfg.Tokens.Identify("new.0", 1); !ok {
				t.Error("a login that replaced an uncommitted entry gave no token")
			}
			m.Applied(7, 2, login("old"))
			m.Applied(8, 2, login("ann"))
			c.end(m)
			if _, ok := m.cfg.Tokens.Identify("old.0", 1); ok {
				t.Error("a login that the member had in its log at the start gave a token")
			}
			if _, ok := m.cfg.Tokens.Identify("ann.0", 1); ok != c.left {
				t.Errorf("token valid = %v, want %v", ok, c.left)
			}
		})
	}
}

// TestFailedLoginLogsLittle checks that a failed login logs only a prefix of the user name, which any
// client can choose.
func TestFailedLoginLogsLittle(t *testing.T) {
	hash, err := auth.HashPassword("r", 4)
	must(t, err)
	core, lines := observer.New(zap.WarnLevel)
	m := newManager(t, &fake{})
	m.cfg.Store, m.cfg.Logger = storeOf(t, hash), zap.New(core)
	if _, err := m.Authenticate(
		t.Context(),
		&pb.AuthenticateRequest{Name: strings.Repeat("x", 1<<20)},
	); !errors.Is(
		err,
		errs.ErrAuthFailed,
	) {
		t.Fatalf("Authenticate with a very long name: got error %v, want %v", err, errs.ErrAuthFailed)
	}
	if name := lines.All()[0].ContextMap()["user"].(string); len(name) != 256 {
		t.Errorf("%d bytes of the user name were logged, want 256", len(name))
	}
}
