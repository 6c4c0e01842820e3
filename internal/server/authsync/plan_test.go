package authsync

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/config/authfile"
	"keelson/internal/state/auth"
)

// These tests store each password in place of its hash, because bcrypt is slow.
func samePassword(_, hash, password string) bool { return hash == password }

func execute(s *auth.Store, st step) error {
	encode := func(password string) string { return base64.StdEncoding.EncodeToString([]byte(password)) }
	switch r := st.request.(type) {
	case *pb.AuthRoleAddRequest:
		return s.AddRole(r.Name)
	case *pb.AuthRoleDeleteRequest:
		return s.DeleteRole(r.Role)
	case *pb.AuthRoleGrantPermissionRequest:
		return s.GrantPermission(r.Name, r.Perm)
	case *pb.AuthRoleRevokePermissionRequest:
		return s.RevokePermission(r.Role, r.Key, r.RangeEnd)
	case *pb.AuthUserAddRequest:
		return s.AddUser(r.Name, encode(r.Password), r.Options)
	case *pb.AuthUserDeleteRequest:
		return s.DeleteUser(r.Name)
	case *pb.AuthUserChangePasswordRequest:
		return s.ChangePassword(r.Name, encode(r.Password))
	case *pb.AuthUserGrantRoleRequest:
		return s.GrantRole(r.User, r.Role)
	case *pb.AuthUserRevokeRoleRequest:
		return s.RevokeRole(r.Name, r.Role)
	case *pb.AuthEnableRequest:
		return s.Enable()
	}
	return fmt.Errorf("unexpected request %T", st.request)
}

// run executes at most limit steps of the plan for f, and returns how many steps the plan had.
func run(t *testing.T, f *authfile.File, s *auth.Store, limit int) int {
	t.Helper()
	steps, err := plan(f, s.View(), samePassword)
	if err != nil {
		t.Fatal(err)
	}
	for i, st := range steps[:min(limit, len(steps))] {
		before := s.View()
		if err := execute(s, st); err != nil {
			t.Fatalf("%s: %v", st.text, err)
		}
		// Syncer.apply relies on this.
		if s.View().Revision() != before.Revision()+1 && (before.Enabled() || i != len(steps)-1) {
			t.Fatalf("%s: the revision went from %d to %d, want one more",
				st.text, before.Revision(), s.View().Revision())
		}
	}
	return len(steps)
}

// randomFile draws from few names and keys, so that files overlap and ranges start at the same key.
func randomFile(rng *rand.Rand) *authfile.File {
	f := &authfile.File{Prune: rng.IntN(2) == 0}
	available := []string{auth.Root}
	for _, name := range someOf(rng, "x", "y", "z") {
		r := authfile.Role{Name: name}
		for _, key := range someOf(rng, "a", "b") {
			for _, end := range someOf(rng, "", "c", "d") {
				kind := authpb.Permission_Type(rng.IntN(3))
				r.Permissions = append(r.Permissions, authfile.Permission{Type: kind, Key: key, RangeEnd: end})
			}
		}
		f.Roles, available = append(f.Roles, r), append(available, name)
	}
	passwords := []string{"one", "two", ""}
	for _, name := range someOf(rng, "ann", "bob") {
		u := authfile.User{Name: name, Password: passwords[rng.IntN(3)], Roles: someOf(rng, available...)}
		f.Users = append(f.Users, u)
	}
	root := authfile.User{Name: auth.Root, Password: passwords[rng.IntN(2)], Roles: []string{auth.Root}}
	f.Users = append(f.Users, root)
	return f
}

func someOf(rng *rand.Rand, all ...string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(string) bool { return rng.IntN(3) == 0 })
}

// checkStore compares the store with the file without using plan.
func checkStore(t *testing.T, f *authfile.File, before, v *auth.View) {
	t.Helper()
	var users, roles []string
	if !f.Prune {
		users, roles = before.Users(), before.Roles()
	}
	for _, u := range f.Users {
		users = append(users, u.Name)
		password, _ := v.PasswordHash(u.Name)
		got, _ := v.RolesOf(u.Name)
		if password != u.Password || v.IsPasswordless(u.Name) != (u.Password == "") || !slices.Equal(got, u.Roles) {
			t.Fatalf("the stored user has the password %q and the roles %q, want %+v", password, got, u)
		}
	}
	for _, r := range f.Roles {
		roles = append(roles, r.Name)
		got, want := map[authfile.Permission]bool{}, map[authfile.Permission]bool{}
		stored, _ := v.PermissionsOf(r.Name)
		for _, p := range stored {
			got[authfile.Permission{Type: p.PermType, Key: string(p.Key), RangeEnd: string(p.RangeEnd)}] = true
		}
		for _, p := range r.Permissions {
			want[p] = true
		}
		if !maps.Equal(got, want) {
			t.Fatalf("role %s has the permissions %v, want %v", r.Name, got, want)
		}
	}
	slices.Sort(users)
	slices.Sort(roles)
	users, roles = slices.Compact(users), slices.Compact(roles)
	if !slices.Equal(v.Users(), users) || !slices.Equal(v.Roles(), roles) || !v.Enabled() {
		t.Fatalf("got users %q, roles %q and enabled %t, want %q, %q and true",
			v.Users(), v.Roles(), v.Enabled(), users, roles)
	}
}

// TestPlanReachesTheFile applies random files one after another, and interrupts each plan at a random step.
func TestPlanReachesTheFile(t *testing.T) {
	for seed := range uint64(300) {
		rng, s := rand.New(rand.NewPCG(seed, 0)), auth.NewStore()
		for range 5 {
			f, before := randomFile(rng), s.View()
			limit := rng.IntN(15)
			if run(t, f, s, limit) > limit && s.View().Enabled() != before.Enabled() {
				t.Fatalf("seed %d: authentication was enabled before the last step", seed)
			}
			run(t, f, s, 1000)
			checkStore(t, f, before, s.View())
			if n := run(t, f, s, 0); n != 0 {
				t.Fatalf("seed %d: the plan for a store that matches has %d steps, want none", seed, n)
			}
		}
	}
}

func TestPlanKeepsRoot(t *testing.T) {
	file := func(password string) *authfile.File {
		root := authfile.User{Name: auth.Root, Password: password, Roles: []string{auth.Root}}
		return &authfile.File{Users: []authfile.User{root}, Prune: true}
	}
	for _, passwords := range [][2]string{{"secret", ""}, {"", "secret"}} {
		s := auth.NewStore()
		if err := s.AddRole(auth.Root); err != nil {
			t.Fatal(err)
		}
		run(t, file(passwords[0]), s, 1000)
		if got := s.View().Roles(); len(got) != 1 {
			t.Errorf("the roles after pruning are %q, want root", got)
		}
		if _, err := plan(file(passwords[1]), s.View(), samePassword); !errors.Is(err, errRootPassword) {
			t.Errorf("changing root's password from %q to %q: got %v, want %v",
				passwords[0], passwords[1], err, errRootPassword)
		}
	}
}
