package keyring

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"regexp"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	kms "k8s.io/kms/apis/v2"

	"keelson/internal/base/clock"
)

// plugin is a client for version 2 of the Kubernetes KMS plugin protocol. It uses the same limits
// and timeout as kube-apiserver.
type plugin struct {
	socket string
	clock  clock.Clock
	dial   DialFunc
	keyID  string // as reported by Status
}

// DialFunc connects to a unix socket.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

const (
	kmsTimeout         = 3 * time.Second
	maxWrappedBytes    = 1 << 10
	maxAnnotationBytes = 32 << 10
)

// domainName is a fully qualified domain name (RFC 1123).
var domainName = regexp.MustCompile(`^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)+[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.?$`)

// call runs f on a new connection. Calls are rare, and a reused connection that had failed would wait up
// to two minutes before reconnecting.
func (p *plugin) call(ctx context.Context, f func(context.Context, kms.KeyManagementServiceClient) error) error {
	dial := p.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := grpc.NewClient(
		"passthrough:///kms",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithAuthority("localhost"),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx, "unix", p.socket) }),
	)
	if err != nil {
		return err
	}
	err = within(
		ctx,
		p.clock,
		kmsTimeout,
		func(ctx context.Context) error { return f(ctx, kms.NewKeyManagementServiceClient(conn)) },
	)
	if s, ok := status.FromError(err); ok && err != nil {
		err = errors.New(s.Message())
	}
	return errors.Join(err, conn.Close())
}

// status checks the plugin and sets keyID.
func (p *plugin) status(ctx context.Context) error {
	var got *kms.StatusResponse
	err := p.call(ctx, func(ctx context.Context, c kms.KeyManagementServiceClient) (err error) {
		got, err = c.Status(ctx, &kms.StatusRequest{})
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("status: %w", err)
	case got.Version != "v2" && got.Version != "v2beta1":
		return fmt.Errorf("the plugin speaks version %q, version v2 is needed", got.Version)
	case got.Healthz != "ok":
		return fmt.Errorf("the plugin is not healthy: %q", got.Healthz)
	case got.KeyId == "" || len(got.KeyId) >= maxIDBytes:
		return fmt.Errorf("the plugin has a key_id of %d bytes, 1 to %d are allowed", len(got.KeyId), maxIDBytes-1)
	}
	p.keyID = got.KeyId
	return nil
}

func (p *plugin) current(e Entry) bool { return e.Key == p.keyID }

func (p *plugin) wrap(ctx context.Context, e *Entry, secret []byte) error {
	var got *kms.EncryptResponse
	err := p.call(ctx, func(ctx context.Context, c kms.KeyManagementServiceClient) (err error) {
		got, err = c.Encrypt(ctx, &kms.EncryptRequest{Plaintext: secret, Uid: newUID()})
		return err
	})
	if err != nil {
		return fmt.Errorf("encrypt: %w", err)
	}
	annotations := 0
	for name, value := range got.Annotations {
		annotations += len(name) + len(value)
		if len(name) > 253 || !domainName.MatchString(name) {
			return fmt.Errorf("the plugin returned an annotation %.300q, which is not a domain name", name)
		}
	}
	switch {
	case got.KeyId != p.keyID:
		return fmt.Errorf(
			"the plugin encrypted under the key %.100q, but its status has %.100q: "+
				"if the key was rotated just now, this ends by itself",
			got.KeyId,
			p.keyID,
		)
	case len(got.Ciphertext) == 0 || len(got.Ciphertext) >= maxWrappedBytes:
		return fmt.Errorf(
			"the plugin returned a ciphertext of %d bytes, 1 to %d are allowed",
			len(got.Ciphertext),
			maxWrappedBytes-1,
		)
	case annotations >= maxAnnotationBytes:
		return fmt.Errorf(
			"the plugin returned annotations of %d bytes, at most %d are allowed",
			annotations,
			maxAnnotationBytes-1,
		)
	}
	e.Key, e.Wrapped, e.Annotations = got.KeyId, got.Ciphertext, got.Annotations
	return nil
}

func (p *plugin) unwrap(ctx context.Context, e Entry) ([]byte, error) {
	var got *kms.DecryptResponse
	err := p.call(ctx, func(ctx context.Context, c kms.KeyManagementServiceClient) (err error) {
		got, err = c.Decrypt(
			ctx,
			&kms.DecryptRequest{Ciphertext: e.Wrapped, KeyId: e.Key, Annotations: e.Annotations, Uid: newUID()},
		)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	return got.Plaintext, nil
}

// newUID returns a random UUID. It identifies a call in the log of the plugin.
func newUID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // it never fails
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
