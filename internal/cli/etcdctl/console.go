package etcdctl

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/frontend/console"
)

// linkLifetime is how long the most recently printed sign-in link stays valid.
const linkLifetime = 30 * 24 * time.Hour

func consoleCommand(c *ctl) *cobra.Command {
	var at string
	var port uint16
	var write bool
	cmd := c.command(
		"console [options]",
		"Opens a web console for the cluster",
		func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return badArguments("console takes no arguments")
			}
			if at == "" {
				return c.serveConsole(cmd, port, write)
			}
			u, err := url.Parse(at)
			switch {
			case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
				return badArguments("--at needs the URL of a member's console, such as https://m1:2381")
			case write || port != 0:
				return badArguments("--write and --port cannot be used with --at, because a member's console is " +
					"configured by that member's flags")
			}
			return c.request(
				cmd,
				func(ctx context.Context, client *clientv3.Client) error { return c.printConsoleLink(ctx, client, u) },
			)
		},
	)
	cmd.Long = `Serves a web console that shows the cluster's members, graphs, keys and their
history, leases, users and alarms. Prints a link and runs until interrupted.

  etcdctl console
  etcdctl console --at https://m1:2381

The console is reachable only from this machine and acts with the permissions of
your certificate or user. It needs no server configuration, and also works with
etcd 3.5 to 3.7.

With --at, etcdctl only prints a sign-in link for a console that a member serves
itself (see etcd --listen-console-urls).`
	cmd.Flags().StringVar(&at, "at", "", "URL of a member's console to sign in to")
	cmd.Flags().Uint16Var(&port, "port", 0, "port to listen on at 127.0.0.1 (default: any free port)")
	cmd.Flags().BoolVar(&write, "write", false, "allow changes: put, delete, compact, disarm alarms and move the leader")
	return cmd
}

// serveConsole serves the console on the loopback interface until interrupted. Other users of this machine can
// connect to that interface too, so a browser must present a sign-in code.
func (c *ctl) serveConsole(cmd *cobra.Command, port uint16, write bool) error {
	var cluster *console.Remote
	if err := c.request(cmd, func(ctx context.Context, client *clientv3.Client) (err error) {
		cluster, err = console.NewRemote(ctx, client)
		return err
	}); err != nil {
		return err
	}
	defer cluster.Close()
	stopScraping := cluster.ScrapeEtcd(c.client.TLS, c.Clock)
	defer stopScraping()
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return fmt.Errorf("%w: choose another --port", err)
	}
	login := &console.Login{User: cmp.Or(c.client.Username, commonName(c.client.TLS)), Cluster: cluster}
	var handler *console.Console
	link := func() string {
		return fmt.Sprintf("http://%s/#c=%s", listener.Addr(), handler.NewCode(login, linkLifetime))
	}
	handler = console.New(console.Config{
		Write: write, Clock: c.Clock, Logger: zap.NewNop(),
		CodeUsed: func() { fmt.Fprintf(c.Stdout, "Opened. A link works once; the next one is\n%s\n", link()) },
	})
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, IdleTimeout: time.Minute}
	defer server.Close()
	interrupts, failed := c.Interrupts(), make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	fmt.Fprintf(
		c.Stdout,
		"Console for %s at %s\n(this machine only; Ctrl-C ends it)\n",
		english.Plural(cluster.Size(), "member", ""),
		link(),
	)
	select {
	case <-interrupts:
		return nil
	case err := <-failed:
		return err
	}
}

// commonName returns the common name of the client certificate, or "" if there is none.
func commonName(c *tls.Config) string {
	if c == nil || c.GetClientCertificate == nil {
		return ""
	}
	certificate, err := c.GetClientCertificate(&tls.CertificateRequestInfo{})
	if err != nil || certificate == nil || certificate.Leaf == nil {
		return ""
	}
	return certificate.Leaf.Subject.CommonName
}

// printConsoleLink prints a sign-in link for the given URL. The sign-in code comes from the member whose console
// has that URL's host and port. If no member matches, for example because the URL points to a tunnel, the code
// comes from the first endpoint that has a console.
func (c *ctl) printConsoleLink(ctx context.Context, client *clientv3.Client, at *url.URL) error {
	endpoints := client.Endpoints()
	if list, err := client.MemberList(ctx, clientv3.WithSerializable()); err == nil { // fails on a learner
		for _, m := range list.Members {
			endpoints = append(endpoints, m.ClientURLs...)
		}
	}
	endpoints = slices.DeleteFunc(endpoints, func(endpoint string) bool {
		return (&url.URL{Host: endpoint[strings.LastIndexByte(endpoint, '/')+1:]}).Hostname() != at.Hostname()
	})
	hasPort := func(listened string) bool {
		u, err := url.Parse(listened)
		return err == nil && u.Port() == at.Port()
	}
	var code, from string
	var failure error
	for i, endpoint := range slices.Concat(endpoints, client.Endpoints()) {
		conn, err := client.Dial(endpoint)
		if err != nil {
			return err
		}
		defer conn.Close()
		a, err := keelsonv1.NewOperationsClient(conn).ConsoleCode(ctx, &keelsonv1.ConsoleCodeRequest{})
		if err != nil {
			failure = endpointError(ctx, client, endpoint, "console --at", err)
		} else if slices.ContainsFunc(a.Urls, hasPort) {
			code, from = a.Code, endpoint
			break
		} else if i >= len(endpoints) && code == "" {
			code, from = a.Code, endpoint
		}
	}
	if code == "" {
		return failure
	}
	fmt.Fprintf(c.Stdout, "%s://%s/#c=%s\n", at.Scheme, at.Host, code)
	fmt.Fprintf(c.Stderr, "The link works once, within 60 seconds, on the member %s.\n", from)
	return nil
}
