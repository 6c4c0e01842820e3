package authsvc

import (
	"cmp"
	"context"
	"errors"
	"runtime"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// Options are the parts of a Config that come from the flags and from recovery.
type Options struct {
	// Recovered and RecoveredTerm identify the last entry that was in the log at startup. Replaying logins up to
	// that entry creates no tokens, because those tokens ended with the previous process. An entry with a later
	// term is new even at a lower index: it has replaced an uncommitted entry.
	Recovered     base.Index
	RecoveredTerm base.Term
	BcryptCost    int
	// OpenPeerURLs are this member's peer URLs on which any client can act as a member.
	OpenPeerURLs []string
}

// Config is the configuration of a Manager.
type Config struct {
	Store  *auth.Store
	Tokens auth.Tokens
	Options
	// FairQueueing makes clients take turns at hashing passwords. If it is false, they are served in arrival order.
	FairQueueing bool
	Callers      Callers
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

// Callers identifies the senders of requests.
type Callers interface {
	// Now returns the user of a client according to the entries that are applied here, without waiting.
	Now(caller.Client) (auth.Caller, error)
}

// Metrics are the metrics that a Manager sets.
type Metrics interface {
	// AuthRevision is called with the revision of the store of users and roles.
	AuthRevision(revision uint64)
}

// Manager changes users and logs them in. AuthRequest and Authenticate may be called from
// any goroutine; the other methods belong to the apply goroutine.
type Manager struct {
	cfg     Config
	hashing *hashQueue
	enabled bool // whether authentication was enabled when its state was last logged
}

// New returns a Manager for the recovered auth store.
func New(cfg Config) *Manager {
	slots := max(1, runtime.GOMAXPROCS(0)/2) // the other CPUs are left to raft and to other requests
	m := &Manager{cfg: cfg, hashing: newHashQueue(slots, cfg.FairQueueing)}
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
	if err := caller.Hold(ctx, responseBytes(m.cfg.Store.View(), r)); err != nil {
		return nil, nil, err
	}
	res, err := m.cfg.Member.Propose(ctx, kind, r)
	if err != nil {
		return nil, nil, err
	}
	return m.cfg.Header(res.Revision), res.Auth, nil
}

// responseBytes estimates the memory for the response to a request that lists users, roles or permissions. It returns
// 0 for other requests, and for a user or role that does not exist.
func responseBytes(v *auth.View, r proto.Message) int {
	const elementBytes = 32 // a string header, and the framing of the encoded element
	var elements, bytes int
	switch r := r.(type) {
	case *pb.AuthUserListRequest:
		elements, bytes = v.NamesSize(false)
	case *pb.AuthRoleListRequest:
		elements, bytes = v.NamesSize(true)
	case *pb.AuthUserGetRequest:
		roles, _ := v.RolesOf(r.Name)
		elements = len(roles)
		for _, role := range roles {
			bytes += len(role)
		}
	case *pb.AuthRoleGetRequest:
		permissions, _ := v.PermissionsOf(r.Role)
		elements = len(permissions)
		for _, p := range permissions {
			bytes += len(p.Key) + len(p.RangeEnd)
		}
	}
	return elements*elementBytes + bytes
}

// hashPassword replaces the password in a request with its hash. A new user may have an empty password, or
// none at all. A password change with an empty password keeps the hash that the client sent.
func (m *Manager) hashPassword(ctx context.Context, r proto.Message) (err error) {
	switch r := r.(type) {
	case *pb.AuthUserAddRequest:
		r.HashedPassword = ""
		if !r.GetOptions().GetNoPassword() {
			r.HashedPassword, err = m.hash(ctx, r.Name, r.Password)
		}
		r.Password = ""
	case *pb.AuthUserChangePasswordRequest:
		if r.Password != "" {
			r.HashedPassword, err = m.hash(ctx, r.Name, r.Password)
		}
		r.Password = ""
	}
	return err
}

// hash returns the hash of a new password for the user with the given name. As in etcd, the sender's permission is
// checked only afterwards, so anybody can ask for this work. An authenticated sender is therefore queued as a client of
// its own, and a request from any other sender counts as a failed login.
func (m *Manager) hash(ctx context.Context, name, password string) (hash string, err error) {
	var sender string
	who, unknown := m.cfg.Callers.Now(caller.FromContext(ctx))
	if unknown == nil {
		sender = who.Name()
	}
	ended := m.hashing.do(ctx, pathOf(ctx, sender, name), func() bool {
		hash, err = auth.HashPassword(password, m.cfg.BcryptCost)
		return sender != ""
	})
	return hash, cmp.Or(ended, err)
}

// Authenticate checks a password and returns a new token. If users or roles change between the check and the login,
// it checks the password again.
func (m *Manager) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	if err := m.cfg.Member.Linearize(ctx); err != nil {
		return nil, err
	}
	for {
		v, err := m.checkPassword(ctx, r)
		if err != nil {
			return nil, err
		}
		word, err := m.cfg.Tokens.Word()
		if err != nil {
			return nil, err
		}
		res, err := m.cfg.Member.Propose(
			ctx,
			wire.KindAuthenticate,
			&pb.InternalAuthenticateRequest{Name: r.Name, SimpleToken: word},
		)
		if err != nil {
			return nil, err
		}
		if res.Auth.Login.Revision != v.Revision() {
			m.cfg.Logger.Info("revision when password checked became stale; retrying")
			continue
		}
		token, err := m.cfg.Tokens.Token(res.Auth.Login)
		if err != nil {
			return nil, err
		}
		return &pb.AuthenticateResponse{Header: m.cfg.Header(res.Revision), Token: token}, nil
	}
}

// loggedName is how many bytes of a user name are logged. The limit is needed because any client can choose
// the name.
const loggedName = 256

// checkPassword waits for the request's turn and checks its password. It returns the view that it used.
func (m *Manager) checkPassword(ctx context.Context, r *pb.AuthenticateRequest) (v *auth.View, err error) {
	if !m.cfg.Store.View().Enabled() {
		return nil, errs.ErrAuthNotEnabled // there is nothing to hash, and so no reason to wait
	}
	ended := m.hashing.do(ctx, pathOf(ctx, "", r.Name), func() bool {
		// The view is taken after the wait. Otherwise one change to users or roles would make every waiting
		// login stale, and each would have to wait again.
		v = m.cfg.Store.View()
		err = v.CheckPassword(r.Name, r.Password)
		return err == nil
	})
	if err != nil && !errors.Is(err, errs.ErrAuthNotEnabled) {
		m.cfg.Logger.Warn(
			"invalid authentication was requested",
			zap.String("user", r.Name[:min(len(r.Name), loggedName)]),
			zap.Error(err),
		)
	}
	return v, cmp.Or(ended, err)
}

// Applied updates the tokens after a request was applied at an index and term.
func (m *Manager) Applied(index base.Index, term base.Term, r *state.AuthResult) {
	switch {
	case r.Login.User != "":
		if index > m.cfg.Recovered || term > m.cfg.RecoveredTerm {
			m.cfg.Tokens.Note(r.Login)
		}
	case r.Disabled:
		m.cfg.Tokens.ForgetAll()
	case r.Outdated != "":
		m.cfg.Tokens.Forget(r.Outdated)
	}
	m.report()
}

// Installed invalidates all tokens after a snapshot has replaced the store, because passwords may have changed.
func (m *Manager) Installed() {
	m.cfg.Tokens.ForgetAll()
	m.report()
}

// report sets the metric. It logs when authentication was enabled or disabled.
func (m *Manager) report() {
	v := m.cfg.Store.View()
	m.cfg.Metrics.AuthRevision(v.Revision())
	if m.enabled == v.Enabled() {
		return
	}
	m.enabled = v.Enabled()
	m.cfg.Logger.Info(map[bool]string{true: "enabled authentication", false: "disabled authentication"}[v.Enabled()])
	if v.Enabled() && len(m.cfg.OpenPeerURLs) > 0 {
		m.cfg.Logger.Warn(
			"authentication does not protect the peer port: whoever reaches it has full control; "+
				"use TLS with --peer-client-cert-auth",
			zap.Strings("listen-peer-urls", m.cfg.OpenPeerURLs),
		)
	}
}
