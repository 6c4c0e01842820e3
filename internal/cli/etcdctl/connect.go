package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// configure builds the client configuration from flags, the environment, DNS discovery and prompts, and
// selects the printer. The order of its checks matters, because only the first error is reported.
func (c *ctl) configure(cmd *cobra.Command) (clientv3.Config, error) {
	if err := c.applyEnviron(cmd); err != nil {
		return clientv3.Config{}, err
	}
	debug := c.globals.debug
	if debug {
		c.dumpSettings(cmd)
	}
	discovered, err := c.discover()
	if err != nil {
		return clientv3.Config{}, err
	}
	if err := c.rejectEmptyTLSFlags(cmd); err != nil {
		return clientv3.Config{}, err
	}
	if err := c.globals.useCertsDir(cmd); err != nil {
		return clientv3.Config{}, err
	}
	user, password, err := c.credentials()
	if err != nil {
		return clientv3.Config{}, err
	}
	if c.out, err = c.choosePrinter(cmd); err != nil {
		return clientv3.Config{}, err
	}
	tlsConfig, err := c.globals.tlsSettings().config()
	if err != nil {
		return clientv3.Config{}, fail(exitArguments, err)
	}

	g := &c.globals
	cfg := clientv3.Config{
		Endpoints:            discovered,
		DialTimeout:          g.dialTimeout,
		DialKeepAliveTime:    g.keepAliveTime,
		DialKeepAliveTimeout: g.keepAliveTimeout,
		MaxCallSendMsgSize:   g.maxRequestBytes,
		MaxCallRecvMsgSize:   g.maxRecvBytes,
		TLS:                  tlsConfig,
		Username:             user,
		Password:             password,
		Token:                g.token,
		DialOptions:          c.DialOptions,
		Logger:               zap.NewNop(),
	}
	if debug || c.getenv("ETCD_CLIENT_DEBUG") != "" {
		cfg.Logger = c.logger(zapcore.InfoLevel).Named("etcd-client")
	}
	if len(cfg.Endpoints) == 0 {
		cfg.Endpoints = trimmed(g.endpoints)
	}
	c.logGRPC(debug)
	c.client = cfg
	return cfg, nil
}

// logGRPC silences gRPC's log unless the debug argument is true. If ETCD_CLIENT_DEBUG is set, it keeps the
// logger that clientv3 has installed.
func (c *ctl) logGRPC(debug bool) {
	switch {
	case c.LogGRPC == nil || c.getenv("ETCD_CLIENT_DEBUG") != "":
	case debug:
		c.LogGRPC(c.Stderr)
	default:
		c.LogGRPC(io.Discard)
	}
	c.LogGRPC = nil
}

// connect returns a client for the configured endpoints. The client is closed when Main returns.
func (c *ctl) connect(cmd *cobra.Command) (*clientv3.Client, error) {
	cfg, err := c.configure(cmd)
	if err != nil {
		return nil, err
	}
	return c.open(cfg)
}

func (c *ctl) open(cfg clientv3.Config) (*clientv3.Client, error) {
	client, err := clientv3.New(cfg)
	if err != nil {
		return nil, fail(exitConnection, err)
	}
	c.closers = append(c.closers, func() { client.Close() })
	return client, nil
}

// limited returns a context with the command timeout.
func (c *ctl) limited() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), c.globals.commandTimeout)
}

// request connects and runs the given function, which makes the calls of a short command. All of the calls
// share one command timeout.
func (c *ctl) request(cmd *cobra.Command, calls func(context.Context, *clientv3.Client) error) error {
	client, err := c.connect(cmd)
	if err != nil {
		return err
	}
	ctx, cancel := c.limited()
	defer cancel()
	return calls(ctx, client)
}

// limitedByFlag is like c.limited, but applies a timeout only if --command-timeout was set explicitly. It is for
// commands whose duration grows with the size of the store.
func (c *ctl) limitedByFlag(cmd *cobra.Command) (context.Context, context.CancelFunc) {
	if cmd.Flags().Changed("command-timeout") {
		return c.limited()
	}
	return context.WithCancel(context.Background())
}

// bareCommand returns a command that takes no arguments and makes one request. The extra parameter is the
// error message to print if the user passes arguments anyway.
func (c *ctl) bareCommand(
	use, short, extra string,
	calls func(context.Context, *clientv3.Client) error,
) *cobra.Command {
	return c.command(use, short, func(cmd *cobra.Command, args []string) error {
		if len(args) != 0 {
			return badArguments("%s", extra)
		}
		return c.request(cmd, calls)
	})
}

// sleep waits for d. It does not catch interrupts, so Ctrl-C kills the process.
func (c *ctl) sleep(d time.Duration) {
	timer := c.Clock.NewTimer(d)
	defer timer.Stop()
	<-timer.C()
}

func trimmed(list []string) []string {
	out := make([]string, 0, len(list))
	for _, item := range list {
		out = append(out, strings.TrimSpace(item))
	}
	return out
}

// credentials returns the user name and password. Both are empty if a token was given.
func (c *ctl) credentials() (user, password string, err error) {
	if c.globals.token != "" {
		return "", "", nil
	}
	return c.login(c.globals.user, c.globals.password, "Password: ")
}

// login returns the user name and password from the given flag values. If the password is empty, it is taken
// from the part of the user argument after the first colon or, failing that, from a prompt.
func (c *ctl) login(user, password, prompt string) (string, string, error) {
	switch {
	case user == "":
		return "", "", nil
	case password != "":
		return user, password, nil
	}
	if name, secret, found := strings.Cut(user, ":"); found {
		return name, secret, nil
	}
	password, err := c.askPassword(prompt)
	if err != nil {
		return "", "", askingFailed(err)
	}
	return user, password, nil
}

func askingFailed(err error) error { return failf(exitArguments, "failed to ask password: %w", err) }

// askPassword reads a line, without echo on a terminal.
func (c *ctl) askPassword(prompt string) (string, error) {
	if c.completing {
		return "", errors.New("cannot prompt during shell completion")
	}
	fmt.Fprint(c.Stdout, prompt)
	defer fmt.Fprintln(c.Stdout)
	if c.ReadPassword != nil {
		return c.ReadPassword()
	}
	line, err := c.stdin.ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) { // empty input is an empty password
		return "", err
	}
	return strings.TrimRight(line, "\r\n"), nil
}

// discover looks up the endpoints in DNS. It returns none if --discovery-srv is not set or there are no records.
func (c *ctl) discover() ([]string, error) {
	g := &c.globals
	if g.discoverySRV == "" {
		return nil, nil
	}
	var endpoints []string
	var failures []error
	for _, kind := range []struct{ service, scheme string }{{"etcd-client-ssl", "https"}, {"etcd-client", "http"}} {
		service := kind.service
		if g.discoverySRVName != "" {
			service += "-" + g.discoverySRVName
		}
		records, err := c.LookupSRV(context.Background(), service, g.discoverySRV)
		if err != nil {
			failures = append(failures, err)
		}
		for _, r := range records {
			host := strings.TrimSuffix(r.Target, ".")
			endpoint := kind.scheme + "://" + net.JoinHostPort(host, fmt.Sprint(r.Port))
			if kind.scheme == "http" && !g.insecureDiscovery {
				fmt.Fprintf(c.Stderr, "ignoring discovered insecure endpoint %q\n", endpoint)
				continue
			}
			endpoints = append(endpoints, endpoint)
		}
	}
	if len(failures) == 2 {
		return nil, fmt.Errorf("dns lookup errors: %w and %w", failures[0], failures[1])
	}
	return endpoints, nil
}
