package authsvc

import (
	"context"
	"errors"
	"runtime"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// Config is the configuration of a Manager.
type Config struct {
	Store  *auth.Store
	Tokens auth.Tokens
	// Recovered and RecoveredTerm identify the last entry that was in the log at startup. Replaying logins up to
	// that entry creates no tokens, because those tokens ended with the previous process. An entry with a later
	// term is new even at a lower index: it has replaced an uncommitted entry.
	Recovered     base.Index
	RecoveredTerm base.Term
	BcryptCost    int
	// OpenPeerURLs are this member's peer URLs on which any client can act as a member.
	OpenPeerURLs []string
	Member       Member
	// Header returns the header of a response at a revision.
	Header  func(revision int64) *pb.ResponseHeader
	Metrics Metrics
	Logger  *zap.Logger
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// Propose puts a request into the log and waits until it is applied.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
}

// Metrics are the metrics that a Manager sets.
type Metrics interface {
	// AuthRevision is called with the revision of the store of users and roles.
	AuthRevision(revision uint64)
}

// Manager changes users and logs them in. AuthRequest and Authenticate may be called from
// any goroutine; the other methods belong to the apply goroutine.
type Manager struct {
	Config
	hashing chan struct{} // holds a token for each password being hashed
	enabled bool          // whether authentication was enabled when its state was last logged
}

// New returns a Manager for the recovered auth store.
func New(cfg Config) *Manager {
	m := &Manager{Config: cfg, hashing: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))}
	m.report()
	return m
}

// AuthRequest executes any Auth request except Authenticate. It modifies r.
func (m *Manager) AuthRequest(
	ctx context.Context,
	kind wire.Kind,
	r proto.Message,
) (*pb.ResponseHeader, *state.AuthResult, error) {
	if err := m.hashPassword(ctx, r); err != nil {
		return nil, nil, err
	}
	res, err := m.Member.Propose(ctx, kind, r)
	if err != nil {
		return nil, nil, err
	}
	return m.Header(res.Revision), res.Auth, nil
}

// hashPassword replaces the password in a request with its hash. A new user may have an empty password, or
// none at all. A password change with an empty password keeps the hash that the client sent.
func (m *Manager) hashPassword(ctx context.Context, r proto.Message) (err error) {
	switch r := r.(type) {
	case *pb.AuthUserAddRequest:
		r.HashedPassword = ""
		if !r.GetOptions().GetNoPassword() {
			r.HashedPassword, err = m.hash(ctx, r.Password)
		}
		r.Password = ""
	case *pb.AuthUserChangePasswordRequest:
		if r.Password != "" {
			r.HashedPassword, err = m.hash(ctx, r.Password)
		}
		r.Password = ""
	}
	return err
}

func (m *Manager) hash(ctx context.Context, password string) (hash string, err error) {
	err = m.limited(ctx, func() error {
		hash, err = auth.HashPassword(password, m.BcryptCost)
		return err
	})
	return hash, err
}

// limited runs f once a hashing slot is free.
func (m *Manager) limited(ctx context.Context, f func() error) error {
	select {
	case m.hashing <- struct{}{}:
		defer func() { <-m.hashing }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Authenticate checks a password and returns a new token. If users or roles change between the check and the login,
// it checks the password again.
func (m *Manager) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if err := m.Member.Linearize(ctx); err != nil {
		return nil, err
	}
	for {
		v := m.Store.View()
		if err := m.checkPassword(ctx, v, r); err != nil {
			return nil, err
		}
		word, err := m.Tokens.Word()
		if err != nil {
			return nil, err
		}
		res, err := m.Member.Propose(
			ctx,
			wire.KindAuthenticate,
			&pb.InternalAuthenticateRequest{Name: r.Name, SimpleToken: word},
		)
		if err != nil {
			return nil, err
		}
		if res.Auth.Login.Revision != v.Revision() {
			m.Logger.Info("revision when password checked became stale; retrying")
			continue
		}
		token, err := m.Tokens.Token(res.Auth.Login)
		if err != nil {
			return nil, err
		}
		return &pb.AuthenticateResponse{Header: m.Header(res.Revision), Token: token}, nil
	}
}

// loggedName is how many bytes of a user name are logged. The limit is needed because any client can choose
// the name.
const loggedName = 256

func (m *Manager) checkPassword(ctx context.Context, v *auth.View, r *pb.AuthenticateRequest) error {
	return m.limited(ctx, func() error {
		err := v.CheckPassword(r.Name, r.Password)
		if err != nil && !errors.Is(err, errs.ErrAuthNotEnabled) {
			m.Logger.Warn(
				"invalid authentication was requested",
				zap.String("user", r.Name[:min(len(r.Name), loggedName)]),
				zap.Error(err),
			)
		}
		return err
	})
}

// Applied updates the tokens after a request was applied at an index and term.
func (m *Manager) Applied(index base.Index, term base.Term, r *state.AuthResult) {
	switch {
	case r.Login.User != "":
		if index > m.Recovered || term > m.RecoveredTerm {
			m.Tokens.Note(r.Login)
		}
	case r.Disabled:
		m.Tokens.ForgetAll()
	case r.Outdated != "":
		m.Tokens.Forget(r.Outdated)
	}
	m.report()
}

// Installed invalidates all tokens after a snapshot has replaced the store, because passwords may have changed.
func (m *Manager) Installed() {
	m.Tokens.ForgetAll()
	m.report()
}

// report sets the metric. It logs when authentication was enabled or disabled.
func (m *Manager) report() {
	v := m.Store.View()
	m.Metrics.AuthRevision(v.Revision())
	if m.enabled == v.Enabled() {
		return
	}
	m.enabled = v.Enabled()
	m.Logger.Info(map[bool]string{true: "enabled authentication", false: "disabled authentication"}[v.Enabled()])
	if v.Enabled() && len(m.OpenPeerURLs) > 0 {
		m.Logger.Warn(
			"authentication does not protect the peer port: whoever reaches it has full control; "+
				"use TLS with --peer-client-cert-auth",
			zap.Strings("listen-peer-urls", m.OpenPeerURLs),
		)
	}
}
