package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
)

// operationsCommand returns a command that uses Keelson's Operations service. The command calls the ask
// function for each endpoint, and then passes the successful results to the show function. The command
// parameter is the name to use in error messages.
func operationsCommand[T any](c *ctl, use, short, command string, cluster *bool,
	ask func(context.Context, keelsonv1.OperationsClient, string) (T, error), show func([]T) error) *cobra.Command {
	return c.command(use, short, func(cmd *cobra.Command, _ []string) error {
		cfg, endpoints, err := c.oneByOne(cmd, cluster)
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
	last, err := c.askEach(cfg, endpoints, func(ctx context.Context, client *clientv3.Client, endpoint string) error {
		one, err := ask(ctx, keelsonv1.NewOperationsClient(client.ActiveConnection()), endpoint)
		if err != nil {
			return endpointError(ctx, client, endpoint, command, err)
		}
		all = append(all, one)
		return nil
	}, func(_ string, err error) {
		text := err.Error()
		var u *unreachable
		if errors.As(err, &u) {
			text = u.causes
		}
		fmt.Fprintf(c.Stderr, "Error: %s\n", text)
	})
	if err != nil {
		return err
	}
	if len(all) > 0 {
		if err := show(all); err != nil {
			return err
		}
	}
	if last != nil {
		return silent(exitError)
	}
	return nil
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
