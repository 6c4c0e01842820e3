package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/config"
)

func endpointCommand(c *ctl) *cobra.Command {
	var cluster bool // inherited, so it also has an environment variable
	cmd := group("endpoint <subcommand>", "Endpoint related commands",
		endpointHealthCommand(c, &cluster), endpointStatusCommand(c, &cluster), endpointHashKVCommand(c, &cluster))
	cmd.PersistentFlags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return cmd
}

// oneByOne returns the endpoints for a command that contacts each of them, and the configuration
// for their clients. Discovered endpoints are only used to find the members.
// The options apply to the request for the member list.
func (c *ctl) oneByOne(
	cmd *cobra.Command,
	cluster *bool,
	options ...clientv3.OpOption,
) (clientv3.Config, []string, error) {
	cfg, err := c.configure(cmd)
	if err != nil {
		return cfg, nil, err
	}
	if !*cluster {
		return cfg, c.globals.endpoints, nil
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		return cfg, nil, err
	}
	defer client.Close()
	ctx, cancel := c.limited()
	defer cancel()
	members, err := client.MemberList(ctx, options...)
	if err != nil {
		return cfg, nil, fmt.Errorf("failed to fetch endpoints from etcd cluster member list: %w", err)
	}
	var endpoints []string
	for _, m := range members.Members {
		endpoints = append(endpoints, m.ClientURLs...)
	}
	c.relays = relays{members: members.Members}
	return cfg, endpoints, nil
}

// atEndpoint returns a client for a single endpoint. The caller must close it. An error, such as failed
// authentication, would occur for every endpoint alike.
func atEndpoint(cfg clientv3.Config, endpoint string) (*clientv3.Client, error) {
	cfg.Endpoints = []string{endpoint}
	client, err := clientv3.New(cfg)
	if err != nil {
		return nil, fail(exitConnection, err)
	}
	return client, nil
}

// askEach calls the ask function for each endpoint in turn. If a call fails, askEach passes the error to the
// failed callback and continues. The result named last is the most recent such error, while err is set only
// if no client could be created.
func (c *ctl) askEach(
	cfg clientv3.Config,
	endpoints []string,
	ask func(ctx context.Context, client *clientv3.Client, endpoint string) error,
	failed func(endpoint string, err error),
) (last, err error) {
	for _, endpoint := range endpoints {
		client, err := atEndpoint(cfg, endpoint)
		if err != nil {
			return nil, err
		}
		ctx, cancel := c.limited()
		err = c.withCause(ask(ctx, client, endpoint), cfg, endpoint)
		cancel()
		client.Close()
		if err != nil {
			failed(endpoint, err)
			last = err
		}
	}
	return last, nil
}

func endpointHealthCommand(c *ctl, cluster *bool) *cobra.Command {
	return c.command("health", "Checks the health of the endpoints", func(cmd *cobra.Command, _ []string) error {
		cfg, endpoints, err := c.oneByOne(cmd, cluster)
		if err != nil {
			return err
		}
		results := make(chan endpointHealth, len(endpoints))
		for _, endpoint := range endpoints {
			go func() { results <- c.checkHealth(cfg, endpoint) }() // limited by the command timeout
		}
		var all endpointHealthResult
		healthy := true
		for range endpoints {
			one := <-results
			healthy = healthy && one.Health
			all = append(all, one)
		}
		if err := c.out.print(all); err != nil {
			return err
		}
		if !healthy {
			return errors.New("unhealthy cluster")
		}
		return nil
	})
}

// checkHealth reads a key, which needs a leader and a quorum, and then checks the alarms. The key
// need not exist or be readable.
func (c *ctl) checkHealth(cfg clientv3.Config, endpoint string) endpointHealth {
	h := endpointHealth{Endpoint: endpoint}
	client, err := atEndpoint(cfg, endpoint)
	if err != nil {
		h.Error = err.Error()
		return h
	}
	defer client.Close()
	ctx, cancel := c.limited()
	defer cancel()

	start := c.Clock.Now()
	_, err = client.Get(ctx, "health")
	h.Took = c.Clock.Now().Sub(start).String()
	if err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
		h.Error = c.withCause(err, cfg, endpoint).Error()
		return h
	}
	alarms, err := client.AlarmList(ctx)
	switch {
	case err != nil:
		h.Error = "Unable to fetch the alarm list"
	case len(alarms.Alarms) > 0:
		h.Error = "Active Alarm(s): "
		for _, alarm := range alarms.Alarms {
			h.Error += alarmName(alarm.Alarm) + " "
		}
	default:
		h.Health = true
	}
	return h
}

func endpointStatusCommand(c *ctl, cluster *bool) *cobra.Command {
	return c.command("status", "Prints the status of the endpoints", func(cmd *cobra.Command, _ []string) error {
		cfg, endpoints, err := c.oneByOne(cmd, cluster)
		if err != nil {
			return err
		}
		// The response trailers carry the Keelson version (absent for etcd) and any problems of the member.
		var trailer metadata.MD
		cfg.DialOptions = append(slices.Clip(cfg.DialOptions), grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, res any, cc *grpc.ClientConn,
				call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				return call(ctx, method, req, res, cc, append(opts, grpc.Trailer(&trailer))...)
			},
		))
		var all endpointStatusResult
		last, err := c.askEach(cfg, endpoints, func(ctx context.Context, client *clientv3.Client, endpoint string) error {
			status, err := client.Status(ctx, endpoint)
			if err != nil {
				return err
			}
			for _, problem := range trailer.Get(config.ProblemTrailer) {
				if !slices.Contains(status.Errors, problem) {
					status.Errors = append(status.Errors, problem)
				}
			}
			all = append(
				all,
				endpointStatus{Endpoint: endpoint, Status: status, Keelson: strings.Join(trailer.Get(config.VersionHeader), "")},
			)
			return nil
		}, func(endpoint string, err error) {
			fmt.Fprintf(c.Stderr, "Failed to get the status of endpoint %s (%v)\n", endpoint, err)
		})
		if err != nil {
			return err
		}
		if err := c.out.print(all); err != nil {
			return err
		}
		if last != nil {
			return silent(exitError)
		}
		return nil
	})
}

func endpointHashKVCommand(c *ctl, cluster *bool) *cobra.Command {
	var revision int64
	cmd := c.command(
		"hashkv",
		"Prints the hash of the key history of the endpoints",
		func(cmd *cobra.Command, _ []string) error {
			cfg, endpoints, err := c.oneByOne(cmd, cluster)
			if err != nil {
				return err
			}
			var all endpointHashResult
			last, err := c.askEach(cfg, endpoints, func(ctx context.Context, client *clientv3.Client, endpoint string) error {
				hash, err := client.HashKV(ctx, endpoint, revision)
				if err == nil {
					all = append(all, endpointHash{Endpoint: endpoint, HashKV: hash})
				}
				return err
			}, func(endpoint string, err error) {
				fmt.Fprintf(c.Stderr, "Failed to get the hash of endpoint %s (%v)\n", endpoint, err)
			})
			if err != nil {
				return err
			}
			if err := c.out.print(all); err != nil {
				return err
			}
			return last
		},
	)
	cmd.Flags().Int64Var(&revision, "rev", 0, "highest revision to hash (0 means the latest)")
	return cmd
}

func defragCommand(c *ctl) *cobra.Command {
	var cluster bool
	cmd := c.command("defrag", "Defragments the storage of the endpoints", func(cmd *cobra.Command, _ []string) error {
		cfg, endpoints, err := c.oneByOne(cmd, &cluster)
		if err != nil {
			return err
		}
		var start time.Time
		took := func() time.Duration { return c.Clock.Now().Sub(start) }
		last, err := c.askEach(cfg, endpoints, func(ctx context.Context, client *clientv3.Client, endpoint string) error {
			start = c.Clock.Now()
			_, err := client.Defragment(ctx, endpoint)
			if err == nil {
				fmt.Fprintf(c.Stdout, "Finished defragmenting etcd member[%s]. took %s\n", endpoint, took())
			}
			return err
		}, func(endpoint string, err error) {
			fmt.Fprintf(c.Stderr, "Failed to defragment etcd member[%s]. took %s. (%v)\n", endpoint, took(), err)
		})
		if err == nil && last != nil {
			return silent(exitError)
		}
		return err
	})
	cmd.Flags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return cmd
}
