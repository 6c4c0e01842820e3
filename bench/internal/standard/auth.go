package standard

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/bench/internal/proc"
)

// The clients log in as a user who may access only the benchmark's keys.
const userName, password = "app", "secret"

// tokenSettings leaves the default kind of token. Logins are not measured, so passwords get the cheapest hash.
func tokenSettings(string) (proc.Settings, error) { return proc.Settings{"bcrypt-cost": 4}, nil }

// jwtSettings writes a key into dir, and selects tokens that are signed with RS256, as in etcd's documentation.
func jwtSettings(dir string) (proc.Settings, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "jwt.pem")
	block := &pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}
	settings := proc.Settings{"bcrypt-cost": 4, "auth-token": "jwt,sign-method=RS256,ttl=1h,priv-key=" + file}
	return settings, os.WriteFile(file, pem.EncodeToMemory(block), 0o600)
}

func fillAndEnableAuth(ctx context.Context, s *session) error {
	if err := fillKeys(ctx, s); err != nil {
		return err
	}
	c, err := s.dial(s.members[0])
	if err != nil {
		return err
	}
	var errs []error
	check := func(_ any, err error) { errs = append(errs, err) }
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	check(c.RoleAdd(ctx, "root"))
	check(c.RoleAdd(ctx, userName))
	check(c.RoleGrantPermission(ctx, userName, keyPrefix, clientv3.GetPrefixRangeEnd(keyPrefix), readWrite))
	// Clients without a password, such as the one that asks for the leader, are the user that their certificate names.
	for user, role := range map[string]string{"root": "root", proc.CommonName: "root", userName: userName} {
		check(c.UserAdd(ctx, user, password))
		check(c.UserGrantRole(ctx, user, role))
	}
	check(c.AuthEnable(ctx))
	return errors.Join(errs...)
}
