package auth

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// The rules for each request are tested by the scenario in state/testdata/auth.txt.

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sample returns a store with authentication enabled and two users, root and eve. User eve has two roles.
func sample(t testing.TB) *Store {
	t.Helper()
	s := NewStore()
	must(t, s.AddUser(Root, "aGFzaA==", nil))
	must(t, s.GrantRole(Root, Root))
	must(t, s.AddUser("eve", "aGFzaA==", nil))
	must(t, s.AddRole("apps"))
	must(t, s.AddRole("logs"))
	must(
		t,
		s.GrantPermission(
			"apps",
			&authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("app/"), RangeEnd: []byte("app0")},
		),
	)
	must(t, s.GrantPermission("logs", &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("log")}))
	must(t, s.GrantRole("eve", "logs"))
	must(t, s.GrantRole("eve", "apps"))
	must(t, s.Enable())
	return s
}

// TestViewsStay checks that a view is unaffected by later changes to the store.
func TestViewsStay(t *testing.T) {
	s := sample(t)
	old := s.View()
	eve := old.For(&Identity{Name: "eve", Revision: old.Revision()})
	app := base.KeyRange{Key: []byte("app/1")}
	must(t, s.GrantPermission("logs", &authpb.Permission{Key: []byte("log")}))
	must(t, s.RevokePermission("apps", []byte("app/"), []byte("app0")))
	must(t, s.RevokeRole("eve", "logs"))
	must(t, s.DeleteRole("logs"))
	must(t, s.DeleteUser("eve"))
	must(t, eve.CheckRead(app))
	must(t, eve.CheckWrite(base.KeyRange{Key: []byte("log")}))
	if err := eve.CheckRead(base.KeyRange{Key: []byte("log")}); !errors.Is(err, errs.ErrPermissionDenied) {
		t.Errorf("CheckRead with a permission granted later = %v, want ErrPermissionDenied", err)
	}
	if roles, err := old.RolesOf("eve"); err != nil || len(roles) != 2 {
		t.Errorf("RolesOf(eve) in the old view = %v, %v; want two roles", roles, err)
	}
	if err := eve.CheckStill(s); !errors.Is(err, errs.ErrAuthOldRevision) {
		t.Errorf("CheckStill with outdated permissions = %v, want ErrAuthOldRevision", err)
	}
	if err := s.View().For(
		&Identity{Name: "eve", Revision: s.View().Revision()},
	).CheckRead(app); !errors.Is(
		err,
		errs.ErrPermissionDenied,
	) {
		t.Errorf("check for a deleted user = %v, want ErrPermissionDenied", err)
	}
}

// TestSection checks that a store is restored from its section with all permissions, and that
// sections from early versions, which have no users, are accepted.
func TestSection(t *testing.T) {
	s := sample(t)
	section, err := s.AppendTo(nil)
	must(t, err)
	got := NewStore()
	must(t, got.Restore(section))
	again, err := got.AppendTo(nil)
	must(t, err)
	if string(again) != string(section) {
		t.Errorf("AppendTo after Restore = %q, want %q", again, section)
	}
	v := got.View()
	if !v.Enabled() || v.Revision() != s.View().Revision() {
		t.Errorf("restored view: enabled = %v, revision = %d; want true, %d",
			v.Enabled(), v.Revision(), s.View().Revision())
	}
	must(t, v.For(&Identity{Name: "eve", Revision: v.Revision()}).CheckRead(base.KeyRange{Key: []byte("app/1")}))

	entries, err := Entries(section)
	must(t, err)
	var users []string
	for _, e := range entries {
		if e.Bucket == "authUsers" {
			var u authpb.User
			must(t, proto.Unmarshal(e.Value, &u))
			if string(u.Name) != string(e.Key) || u.Options == nil {
				t.Errorf("user stored under %q = %v, want the same name and non-nil options", e.Key, &u)
			}
			users = append(users, string(e.Key))
		}
	}
	if len(users) != 2 || users[0] != "eve" {
		t.Errorf("users = %v, want two, starting with eve", users)
	}

	must(t, got.Restore(nil))
	if v := got.View(); v.Enabled() || v.Revision() != 1 || len(v.Users()) > 0 {
		t.Errorf("view after Restore(nil) = %+v, want auth disabled, revision 1 and no users", v)
	}
	for i := 1; i < len(section); i++ {
		if err := NewStore().Restore(section[:i]); err == nil {
			if cut, _ := Entries(section[:i]); len(cut) >= len(entries) {
				t.Fatalf("Restore accepted a section truncated to %d of %d bytes", i, len(section))
			}
		}
	}
	if _, err := AppendEntry(nil, Entry{Bucket: "key"}); err == nil {
		t.Error("an entry of another bucket was taken")
	}
}

// TestPasswords checks that CheckPassword accepts the hashes that HashPassword produces.
func TestPasswords(t *testing.T) {
	s := sample(t)
	hash, err := HashPassword("secret", 4)
	must(t, err)
	must(t, s.ChangePassword("eve", hash))
	must(t, s.AddUser("cert", "", &authpb.UserAddOptions{NoPassword: true}))
	for _, row := range []struct {
		user, password string
		want           error
	}{
		{"eve", "secret", nil},
		{"eve", "Secret", errs.ErrAuthFailed},
		{"eve", "", errs.ErrAuthFailed},
		{"none", "secret", errs.ErrAuthFailed},
		{"cert", "", errs.ErrPasswordNotAllowed},
	} {
		if err := s.View().CheckPassword(row.user, row.password); !errors.Is(err, row.want) {
			t.Errorf("%s with %q: %v, want %v", row.user, row.password, err, row.want)
		}
	}
	// A rejection takes as long as a successful check, for any user.
	for _, rootsCost := range []int{0, 5} {
		want := bcrypt.DefaultCost
		if rootsCost > 0 {
			rootsHash, err := HashPassword("r", rootsCost)
			must(t, err)
			must(t, s.ChangePassword(Root, rootsHash))
			want = rootsCost
		} else {
			must(t, s.ChangePassword(Root, ""))
		}
		for _, user := range []string{"none", "cert"} {
			hash, rejection := s.View().hashOf(user)
			if cost, err := bcrypt.Cost(hash); cost != want || rejection == nil {
				t.Errorf("%s is refused (%v) at cost %d (%v), want %d", user, rejection, cost, err, want)
			}
		}
	}
	s.Disable()
	if err := s.View().CheckPassword("eve", "secret"); !errors.Is(err, errs.ErrAuthNotEnabled) {
		t.Errorf("CheckPassword with auth disabled = %v, want ErrAuthNotEnabled", err)
	}
	if _, err := HashPassword(string(make([]byte, 73)), 4); !errors.Is(err, errs.ErrPasswordTooLong) {
		t.Errorf("HashPassword of 73 bytes: error = %v, want ErrPasswordTooLong", err)
	}
	for wish, want := range map[uint]int{4: 4, 31: 31, 3: 10, 32: 10} {
		if cost, ok := Cost(wish); cost != want || ok != (int(wish) == want) {
			t.Errorf("Cost(%d) = %d, %v; want %d, %v", wish, cost, ok, want, int(wish) == want)
		}
	}
}
