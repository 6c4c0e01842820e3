package bootstrap

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/internal/config"
)

// Registry is the discovery service, which is another etcd cluster. Calls return when ctx ends. An
// error means that the service did not respond, and the call may be retried.
type Registry interface {
	// Get reads one key. ok is false if it does not exist.
	Get(ctx context.Context, key string) (value string, ok bool, err error)
	// List reads the keys that have the given prefix, and returns the revision of the read.
	List(ctx context.Context, prefix string) (entries []Registration, revision int64, err error)
	// Put writes a key.
	Put(ctx context.Context, key, value string) error
	// Watch sends the puts to keys with the given prefix that happen after the given revision. It closes
	// the channel when ctx ends or the watch fails.
	Watch(ctx context.Context, prefix string, after int64) <-chan []Registration
	Close() error
}

// Registration is one key of the registry.
type Registration struct {
	Key, Value string
	// CreateRevision orders the registrations.
	CreateRevision int64
}

// OpenRegistry returns a client for the discovery service. The client connects lazily, so an
// unreachable service is not an error.
func OpenRegistry(d config.Discovery, lg *zap.Logger) (Registry, error) {
	cfg, err := clientv3.NewClientConfig(&clientv3.ConfigSpec{
		Endpoints: d.Addresses(), RequestTimeout: d.RequestTimeout, DialTimeout: d.DialTimeout,
		KeepAliveTime: d.KeepAliveTime, KeepAliveTimeout: d.KeepAliveTimeout,
		MaxCallSendMsgSize: d.MaxRequestBytes, MaxCallRecvMsgSize: d.MaxRecvBytes,
		Secure: &clientv3.SecureConfig{
			Cert: d.CertFile, Key: d.KeyFile, Cacert: d.CAFile, ServerName: d.ServerName,
			InsecureTransport: d.InsecureTransport, InsecureSkipVerify: d.InsecureSkipVerify,
		},
		Auth: &clientv3.AuthConfig{Username: d.User, Password: d.Password, Token: d.AuthToken},
	}, lg)
	if err != nil {
		return nil, err
	}
	cfg.Logger = lg
	c, err := clientv3.New(*cfg)
	if err != nil {
		return nil, err
	}
	return clientRegistry{c}, nil
}

// clientRegistry implements Registry with etcd's client.
type clientRegistry struct{ c *clientv3.Client }

func (r clientRegistry) Get(ctx context.Context, key string) (string, bool, error) {
	resp, err := r.c.Get(ctx, key)
	if err != nil || len(resp.Kvs) == 0 {
		return "", false, err
	}
	return string(resp.Kvs[0].Value), true, nil
}

func (r clientRegistry) List(ctx context.Context, prefix string) ([]Registration, int64, error) {
	resp, err := r.c.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, 0, err
	}
	var all []Registration
	for _, kv := range resp.Kvs {
		all = append(all, Registration{Key: string(kv.Key), Value: string(kv.Value), CreateRevision: kv.CreateRevision})
	}
	return all, resp.Header.Revision, nil
}

func (r clientRegistry) Put(ctx context.Context, key, value string) error {
	_, err := r.c.Put(ctx, key, value)
	return err
}

func (r clientRegistry) Watch(ctx context.Context, prefix string, after int64) <-chan []Registration {
	out := make(chan []Registration)
	in := r.c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(after+1), clientv3.WithFilterDelete())
	go func() {
		defer close(out)
		for resp := range in {
			if resp.Err() != nil {
				return
			}
			var batch []Registration
			for _, ev := range resp.Events {
				batch = append(
					batch,
					Registration{Key: string(ev.Kv.Key), Value: string(ev.Kv.Value), CreateRevision: ev.Kv.CreateRevision},
				)
			}
			select {
			case out <- batch:
			case <-ctx.Done():
				return
			}
		}
	}()
	return out
}

func (r clientRegistry) Close() error { return r.c.Close() }
