package console

import (
	"context"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"keelson/internal/base"
)

// maxUsers limits how many users and how many roles are listed, because reading each one adds an entry
// to the raft log.
const maxUsers = 500

type usersResponse struct {
	Enabled bool `json:"enabled"`
	// OnlyOwn reports that the user may not see other users.
	OnlyOwn   bool   `json:"only_own"`
	UserCount int    `json:"user_count"`
	RoleCount int    `json:"role_count"`
	Users     []user `json:"users"`
	Roles     []role `json:"roles"`
}

type user struct {
	Name  Key   `json:"name"`
	Roles []Key `json:"roles,omitempty"`
}

type role struct {
	Name        Key          `json:"name"`
	Permissions []permission `json:"permissions,omitempty"`
}

// permission is displayed as a sentence: Words (such as "Read keys that start with"), then Key, and then
// "up to" and End if End is set.
type permission struct {
	Words string `json:"words"`
	Key   Key    `json:"key,omitempty"`
	End   Key    `json:"end,omitempty"`
}

func describe(p *authpb.Permission) permission {
	verb := map[authpb.Permission_Type]string{
		authpb.Permission_READ: "Read", authpb.Permission_WRITE: "Write", authpb.Permission_READWRITE: "Read and write",
	}[p.PermType]
	key := listed(p.Key).Key
	switch s := spanOf(base.KeyRange{Key: p.Key, End: p.RangeEnd}); {
	case len(p.RangeEnd) == 0:
		return permission{Words: verb + " the key", Key: key}
	case s == prefixSpan(""):
		return permission{Words: verb + " all keys"}
	case s == prefixSpan(Key(p.Key)):
		return permission{Words: verb + " keys that start with", Key: key}
	default:
		return permission{verb + " keys from", key, listed([]byte(s.to)).Key}
	}
}

// users returns the users and roles. A user without the root role sees only their own account and roles.
func users(ctx context.Context, x *call, _ none) (any, error) {
	auth := pb.NewAuthClient(x.Cluster)
	a := &usersResponse{Enabled: true}
	userNames, roleNames, err := a.list(ctx, auth)
	a.OnlyOwn = isDenied(err) && x.User != ""
	if a.OnlyOwn {
		var own *pb.AuthUserGetResponse
		own, err = auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: x.User})
		userNames, roleNames = []string{x.User}, own.GetRoles()
	}
	if err != nil {
		return nil, err
	}
	a.UserCount, a.RoleCount = len(userNames), len(roleNames)
	a.Users, a.Roles = make([]user, min(a.UserCount, maxUsers)), make([]role, min(a.RoleCount, maxUsers))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(parallelCalls)
	for i := range a.Users {
		calls.Go(x.guarded(func() error {
			res, err := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: userNames[i]})
			a.Users[i].Name = Key(userNames[i])
			for _, name := range res.GetRoles() {
				a.Users[i].Roles = append(a.Users[i].Roles, Key(name))
			}
			return err
		}))
	}
	for i := range a.Roles {
		calls.Go(x.guarded(func() error {
			res, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: roleNames[i]})
			a.Roles[i].Name = Key(roleNames[i])
			for _, p := range res.GetPerm() {
				a.Roles[i].Permissions = append(a.Roles[i].Permissions, describe(p))
			}
			return err
		}))
	}
	return a, calls.Wait()
}

// list returns the names of all users and roles, and sets a.Enabled.
func (a *usersResponse) list(ctx context.Context, auth pb.AuthClient) (users, roles []string, err error) {
	u, err := auth.UserList(ctx, &pb.AuthUserListRequest{})
	if err != nil {
		return nil, nil, err
	}
	r, err := auth.RoleList(ctx, &pb.AuthRoleListRequest{})
	if err != nil {
		return nil, nil, err
	}
	s, err := auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
	a.Enabled = s.GetEnabled()
	return u.Users, r.Roles, err
}
