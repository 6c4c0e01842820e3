package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/texttable"
)

// Scripts match etcd's output and error messages, so advice goes on lines of its own on stderr.

// hinted is an error with advice, which Main prints after the error.
type hinted struct {
	error
	hint string
}

func (h hinted) Unwrap() error { return h.error }

// printHint prints advice to stderr, unless it is empty.
func printHint(c *ctl, hint string) {
	switch {
	case hint == "":
	case c.StderrWidth == nil:
		fmt.Fprintf(c.Stderr, "Hint: %s\n", hint)
	default:
		fmt.Fprint(c.Stderr, texttable.Wrap("Hint: ", hint, c.StderrWidth()))
	}
}

// hintOnTerminal prints advice after a command that has succeeded, but only if a person is reading its output.
func hintOnTerminal(c *ctl, hint string) {
	readable := c.globals.writeOut == "simple" || c.globals.writeOut == "table"
	if readable && c.StderrWidth != nil && c.onTerminal() {
		printHint(c, hint)
	}
}

// printError prints the error with which a command has failed, followed by any advice.
func printError(c *ctl, err error) {
	hint := make(chan string, 1)
	go func() { hint <- hintFor(c, err) }() // ends within causeTimeout
	fmt.Fprintf(c.Stderr, "Error: %v\n", c.withCause(err, c.client, c.client.Endpoints...))
	printHint(c, <-hint)
}

// hintFor returns the advice for an error, or "" if there is none.
func hintFor(c *ctl, err error) string {
	if h, ok := errors.AsType[hinted](err); ok {
		return h.hint
	}
	if c.Dial == nil || !mayLackQuorum(err) {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), causeTimeout)
	defer cancel()
	return leaderHint(ctx, c.client)
}

// mayLackQuorum reports whether a member without a quorum could have caused err.
func mayLackQuorum(err error) bool {
	fromServer := []error{
		rpctypes.ErrNoLeader, rpctypes.ErrTimeout, rpctypes.ErrTimeoutDueToLeaderFail,
		rpctypes.ErrTimeoutDueToConnectionLost,
	}
	return timedOut(err) || slices.ContainsFunc(fromServer, func(target error) bool { return errors.Is(err, target) })
}

// leaderHint returns advice if a member at one of the endpoints reports that it has no leader, and "" otherwise.
func leaderHint(ctx context.Context, cfg clientv3.Config) string {
	// Logging in needs a quorum, but a member checks for a leader before it checks the credentials.
	cfg.Username, cfg.Password, cfg.Token = "", "", ""
	cfg.Context, cfg.DialTimeout = ctx, 0
	client, err := clientv3.New(cfg)
	if err != nil {
		return ""
	}
	defer client.Close()
	maintenance := pb.NewMaintenanceClient(client.ActiveConnection()) // unlike clientv3's, it does not retry
	_, err = maintenance.Status(clientv3.WithRequireLeader(ctx), &pb.StatusRequest{})
	if !errors.Is(rpctypes.Error(err), rpctypes.ErrNoLeader) {
		return ""
	}
	return `the member is running but has no leader, probably because it cannot reach a majority of the cluster. ` +
		`Run "etcdctl cluster status" to see which members are missing.`
}
