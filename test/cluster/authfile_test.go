package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/test/harness"
)

// TestMigrationAuthFile runs one Keelson member with --auth-file next to two etcd members, one of which leads. The
// etcd members must apply every kind of change that the file can cause.
func TestMigrationAuthFile(t *testing.T) {
	skipIfShort(t)
	for _, version := range []string{"3.5", "3.6", "3.7"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			etcd, dir := etcdBinary(t, version), t.TempDir()
			write := func(name, text string) {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write("one", "one\n")
			write("two", "two\n")
			write("users.yaml", `
roles: {app: [{permission: readwrite, prefix: a/}], old: []}
users:
  root: {password-file: one, roles: [root]}
  ann: {password-file: one, roles: [app, old]}
  bob: {roles: [app]}
  gone: {password-file: one, roles: [app]}`)

			members := harness.NewCluster(t, 3, "--bcrypt-cost=4")
			for _, m := range members[:2] {
				m.Program = etcd
				m.Launch()
			}
			c := &cluster{t: t}
			c.wantPuts(members[:2], expectedPut{key: "before"})
			keelson := members[2]
			keelson.Program = serverBinary
			keelson.Flags = append(keelson.Flags, "--auth-file="+filepath.Join(dir, "users.yaml"))
			keelson.Launch()
			c.wantPuts(members,
				expectedPut{"", "", "a/1", rpctypes.ErrUserEmpty},
				expectedPut{"ann", "one", "a/1", nil},
				expectedPut{"ann", "one", "b/1", rpctypes.ErrPermissionDenied},
				expectedPut{"gone", "one", "a/1", nil},
				expectedPut{"root", "one", "b/1", nil},
			)

			write("users.yaml", `
prune: true
roles: {app: [{permission: write, prefix: b/}]}
users:
  root: {password-file: two, roles: [root]}
  ann: {password-file: two, roles: [app]}
  bob: {password-file: two, roles: [app]}`)
			c.wantPuts(members,
				expectedPut{"gone", "one", "b/1", rpctypes.ErrAuthFailed},
				expectedPut{"ann", "one", "b/1", rpctypes.ErrAuthFailed},
				expectedPut{"ann", "two", "a/1", rpctypes.ErrPermissionDenied},
				expectedPut{"ann", "two", "b/1", nil},
				expectedPut{"bob", "two", "b/1", nil},
				expectedPut{"root", "two", "c/1", nil},
			)
		})
	}
}

// expectedPut is a put by a user, or by an anonymous client, together with the error that it should get.
type expectedPut struct {
	user, password, key string
	want                error
}

// wantPuts waits until each put has the expected result on each member.
func (c *cluster) wantPuts(members []*harness.Member, puts ...expectedPut) {
	c.t.Helper()
	for _, m := range members {
		for _, p := range puts {
			err := c.eventually(func(ctx context.Context) error {
				if got := p.send(ctx, m); !errors.Is(got, p.want) {
					return fmt.Errorf("got %w, want %v", got, p.want) //nolint:errorlint // want is not a cause
				}
				return nil
			})
			if err != nil {
				c.t.Fatalf("a put of %s by %q on %s: %v", p.key, p.user, m.Name, err)
			}
		}
	}
}

func (p expectedPut) send(ctx context.Context, m *harness.Member) error {
	cli, err := clientv3.New(clientv3.Config{
		Endpoints: []string{m.ClientURL()}, Username: p.user, Password: p.password, Context: ctx, Logger: zap.NewNop(),
	})
	if err != nil {
		return err
	}
	defer cli.Close()
	_, err = cli.Put(ctx, p.key, "")
	return err
}
