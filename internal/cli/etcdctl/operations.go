package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/frontend/console"
)

// operationsCommand returns a command that uses Keelson's Operations service. The command calls the ask
// function for each endpoint, and then passes the successful results to the show function. The command
// parameter is the name to use in error messages.
func operationsCommand[T any](c *ctl, use, short, command string, cluster *bool,
	ask func(context.Context, keelsonv1.OperationsClient, string) (T, error), show func([]T) error) *cobra.Command {
	return c.command(use, short, func(cmd *cobra.Command, _ []string) error {
		cfg, endpoints, err := c.oneByOne(cmd, cluster, clientv3.WithSerializable()) // There may be no leader.
		if err != nil {
			return err
		}
		return operate(c, cfg, endpoints, command, ask, show)
	})
}

// operate does the work of an operationsCommand.
func operate[T any](c *ctl, cfg clientv3.Config, endpoints []string, command string,
	ask func(context.Context, keelsonv1.OperationsClient, string) (T, error), show func([]T) error) error {
	var all []T
	failed := false
	report := func(_ string, err error) {
		failed = true
		text := err.Error()
		var u *unreachable
		if errors.As(err, &u) {
			text = u.causes
		}
		fmt.Fprintf(c.Stderr, "Error: %s\n", text)
	}
	askDirectly := func(ctx context.Context, client *clientv3.Client, endpoint string) error {
		one, err := ask(ctx, keelsonv1.NewOperationsClient(client.ActiveConnection()), endpoint)
		if err != nil {
			return endpointError(ctx, client, endpoint, command, err)
		}
		all = append(all, one)
		return nil
	}
	for _, endpoint := range endpoints {
		if relay := c.relayTo(cfg, endpoint); relay != nil {
			ctx, cancel := c.limited()
			one, err := ask(ctx, relay.client, endpoint)
			cancel()
			switch {
			case err == nil:
				all = append(all, one)
			case timedOut(err):
				report(endpoint, &unreachable{err, endpoint + ": " + relay.cause})
			case !isUnimplemented(err):
				report(endpoint, fmt.Errorf("%s: %w", urlHost(endpoint), statusError{status.Convert(err)}))
			}
			if !isUnimplemented(err) {
				continue
			}
		}
		if _, err := c.askEach(cfg, []string{endpoint}, askDirectly, report); err != nil {
			return err
		}
	}
	if len(all) > 0 {
		if err := show(all); err != nil {
			return err
		}
	}
	if failed {
		return silent(exitError)
	}
	return nil
}

// relays lets a command with --cluster reach members whose advertised URLs are unreachable from here, as they are
// behind a forwarded port.
type relays struct {
	members []*pb.Member
	// byURL has an entry for each unreachable URL. It is nil until the URLs have been tried.
	byURL map[string]*relay
}

// relay is the way to a member whose advertised URL is unreachable.
type relay struct {
	member uint64
	cause  string // why the URL is unreachable
	client keelsonv1.OperationsClient
}

// relayTo returns the way to the member at an advertised URL through the endpoints in cfg. It returns nil if the URL
// should be asked directly.
func (c *ctl) relayTo(cfg clientv3.Config, url string) *relay {
	if c.relays.byURL == nil && c.Dial != nil {
		c.relays.byURL = c.openRelays(cfg)
	}
	return c.relays.byURL[url]
}

// openRelays tries all advertised URLs at once, so that unreachable ones do not each cost the command's timeout.
func (c *ctl) openRelays(cfg clientv3.Config) map[string]*relay {
	ctx, cancel := context.WithTimeout(context.Background(), causeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex
	byURL := map[string]*relay{}
	for _, m := range c.relays.members {
		for _, url := range m.ClientURLs {
			wg.Go(func() {
				cause := c.cause(ctx, cfg.TLS, url)
				mu.Lock()
				defer mu.Unlock()
				if cause != "" {
					byURL[url] = &relay{member: m.ID, cause: cause}
				}
			})
		}
	}
	wg.Wait()
	if len(byURL) == 0 {
		return byURL
	}
	client, err := c.open(cfg)
	if err != nil {
		clear(byURL) // The direct calls report what is wrong.
		return byURL
	}
	for _, r := range byURL {
		r.client = keelsonv1.NewOperationsClient(console.Through(client.ActiveConnection(), r.member))
	}
	return byURL
}

// statusError is a gRPC status whose Error method returns only the message, without the code.
type statusError struct{ *status.Status }

func (r statusError) Error() string              { return r.Message() }
func (r statusError) GRPCStatus() *status.Status { return r.Status }

// endpointError adds the server's address to err. If the server does not implement the method, the error says which
// etcd version it runs.
func endpointError(ctx context.Context, client *clientv3.Client, endpoint, command string, err error) error {
	address := endpoint[strings.LastIndexByte(endpoint, '/')+1:]
	if !isUnimplemented(err) {
		return fmt.Errorf("%s: %w", address, statusError{status.Convert(err)})
	}
	version := "a server"
	if s, err := client.Status(ctx, endpoint); err == nil {
		version = "etcd " + s.Version
	}
	return fmt.Errorf("%s runs %s, which has no %q", address, version, "etcdctl "+command)
}
