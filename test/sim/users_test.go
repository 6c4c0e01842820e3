package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/auth"
	"keelson/internal/testing/consistency"
)

// Authentication is enabled in every third history. Clients log in with a password, and operators use a
// certificate.
const (
	clientName     = "client"
	clientPassword = "secret"
)

// authRequest is one request to the auth store.
type authRequest struct {
	kind wire.Kind
	m    proto.Message
}

// clientRole returns the name of the clients' nth role.
func clientRole(n int) string { return fmt.Sprint("clients", n) }

// rightsOf returns the requests that create the clients' nth role, which has all permissions.
func rightsOf(n int) []authRequest {
	all := &authpb.Permission{PermType: authpb.READWRITE, Key: []byte{0}, RangeEnd: []byte{0}}
	return []authRequest{
		{wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: clientRole(n)}},
		{wire.KindAuthRoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: clientRole(n), Perm: all}},
		{wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: clientName, Role: clientRole(n)}},
	}
}

// lockUp creates the users and enables authentication.
func (c *cluster) lockUp() {
	requests := []authRequest{
		{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: auth.Root, Options: &authpb.UserAddOptions{NoPassword: true}}},
		{wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: clientName, Password: clientPassword}},
	}
	requests = append(requests, rightsOf(0)...)
	for _, r := range append(requests, authRequest{wire.KindAuthEnable, &pb.AuthEnableRequest{}}) {
		var last error
		if !c.until(patience, func() bool { last = c.askForUsers(c.rng, r); return last == nil }) {
			c.problem("authentication cannot be prepared: %v", last)
			return
		}
	}
	c.locked = true
}

func (c *cluster) askForUsers(rng *rand.Rand, r authRequest) error {
	ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
	defer cancel()
	_, err := c.some(rng, 1)[0].ask(ctx, func(l *process) error {
		_, _, err := l.Server.Users.AuthRequest(ctx, r.kind, proto.Clone(r.m))
		return err
	})
	return err
}

// logIn gets a new token for a client.
func (k *client) logIn(ctx context.Context, l *process) error {
	res, err := l.Server.Users.Authenticate(ctx, &pb.AuthenticateRequest{Name: clientName, Password: clientPassword})
	if err == nil {
		k.as.token = res.Token
	}
	return err
}

// wantsLogIn reports whether etcd's client would log in again and retry after this error.
func wantsLogIn(err error) bool {
	return errors.Is(err, errs.ErrUserEmpty) || errors.Is(err, errs.ErrInvalidAuthToken) ||
		errors.Is(err, errs.ErrAuthOldRevision)
}

// period is a time span during which clients have no permissions. The permissions are revoked at some point
// between begin and from, and restored at some point between to and end.
type period struct{ begin, from, to, end int64 }

// takeRights revokes the permissions of all clients for a while. Any request that succeeds during that time is
// reported at the end of the history. The role is deleted and its successor gets a different name, so a deletion
// that is applied late has no effect.
func takeRights(h *history, rng *rand.Rand) (end func()) {
	c := h.c
	if !c.locked || !h.taking.CompareAndSwap(false, true) {
		return nil
	}
	h.job(func() {
		defer h.taking.Store(false)
		n, p := len(h.without), period{begin: c.now()}
		if !h.users(
			rng,
			authRequest{wire.KindAuthRoleDelete, &pb.AuthRoleDeleteRequest{Role: clientRole(n)}},
			errs.ErrRoleNotFound,
		) {
			return
		}
		p.from = c.now()
		passTime(context.Background(), time.Duration(rng.Int64N(int64(2*time.Second))))
		p.to = c.now()
		for _, r := range rightsOf(n + 1) {
			if !h.users(rng, r, errs.ErrRoleAlreadyExist) {
				return
			}
		}
		p.end = c.now()
		h.without = append(h.without, p)
	})
	return nil
}

// users retries a request to the auth store until it is applied. It treats the given error as success, because a
// retry returns that error if an earlier attempt was applied.
func (h *history) users(rng *rand.Rand, r authRequest, done error) bool {
	ok := h.c.until(2*patience, func() bool {
		err := h.c.askForUsers(rng, r)
		return err == nil || errors.Is(err, done)
	})
	h.c.journal.note("%v: %v", r.m, ok)
	if !ok {
		h.c.problem("%v takes longer than %v", r.m, 2*patience)
	}
	return ok
}

// denied reports requests that were served although the client had no permissions, and requests that were
// rejected although it had them. Serializable reads are not checked, because the member may lag.
func (h *history) denied(ops []consistency.Operation) {
	for _, op := range ops {
		if op.Serializable || len(op.Then) == 0 {
			continue
		}
		rejected, may := op.Code == codes.PermissionDenied.String(), true
		for _, p := range h.without {
			if op.Outcome == consistency.OK && op.Call >= p.from && op.Return <= p.to {
				h.c.problem(
					"client %d, call at %d: %s: was served although it had no rights from %d to %d",
					op.Client,
					op.Call,
					op.Kind,
					p.from,
					p.to,
				)
			}
			may = may && (op.Return < p.begin || op.Call > p.end)
		}
		if rejected && may {
			h.c.problem("client %d, call at %d: %s: refused although it had all rights", op.Client, op.Call, op.Kind)
		}
	}
}
