package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"keelson/internal/base/safetext"
	"keelson/internal/ops/autopilot/control"
)

const (
	// orderPatience is how long an order waits for the members to become ready for it, unless --command-timeout is
	// set. It is also how long the endpoints may be silent while the order is carried out.
	orderPatience = 2 * time.Minute
	// orderPoll is the pause between attempts, and between progress checks.
	orderPoll = 500 * time.Millisecond
	// orderStatusTimeout is how long one endpoint may take to return the status before the next one is asked.
	orderStatusTimeout = 10 * time.Second
	// statusLag is how long a member's view of its peers may be out of date. The absence of an order from the status
	// means nothing until it has lasted this long.
	statusLag = 5 * time.Second
)

const orderHelp = `The command waits up to two minutes, or --command-timeout, for the members to
accept it. After that, Ctrl-C does not cancel it. The exit code is 0 once the
new cluster is open, and 6 if a cluster already exists.`

const seeStatus = `see "etcdctl cluster status"`

// order is one run of `cluster init` or `cluster recover`.
type order struct {
	c        *ctl
	client   *controlClient
	identity []byte        // the restore key, if any
	patience time.Duration // how long submit tries
	said     string        // the last line of progress
	before   string        // the summary just before the last request
	warned   []string      // the endpoints that have received the restore key without TLS
}

// sendFunc sends a request to one endpoint.
type sendFunc func(ctx context.Context, endpoint string) error

func newOrder(c *ctl, cmd *cobra.Command, identityFile string) (*order, error) {
	client, err := newControlClient(c, cmd)
	if err != nil {
		return nil, err
	}
	if format := c.globals.writeOut; format != "simple" && format != "json" {
		return nil, notSupported(format)
	}
	o := &order{c: c, client: client, patience: orderPatience}
	if cmd.Flags().Changed("command-timeout") {
		o.patience = c.globals.commandTimeout
	}
	o.identity, err = readIdentity(identityFile)
	if err != nil {
		return nil, fail(exitArguments, err)
	}
	return o, nil
}

// say prints a line of progress, unless it repeats the previous one.
func (o *order) say(text string) {
	if text != o.said && text != "" {
		o.said = text
		fmt.Fprintln(o.c.Stderr, safetext.Escape(text))
	}
}

// pause waits for orderPoll or until ctx ends.
func (o *order) pause(ctx context.Context) {
	timer := o.c.Clock.NewTimer(orderPoll)
	defer timer.Stop()
	select {
	case <-timer.C():
	case <-ctx.Done():
	}
}

// post sends a request that contains the restore key, if there is one.
func (o *order) post(ctx context.Context, endpoint, path string, request, result any) error {
	if o.identity != nil && o.client.exposed(endpoint) && !slices.Contains(o.warned, endpoint) {
		o.warned = append(o.warned, endpoint)
		fmt.Fprintf(o.c.Stderr, "Warning: sending the restore key to %s without TLS; anyone on the network can read it\n",
			endpoint)
	}
	ctx, cancel := context.WithTimeout(ctx, o.patience)
	defer cancel()
	return o.client.call(endpoint, jsonRequest(ctx, path, request), result)
}

// carryOut submits a request that creates a cluster, and returns once that cluster is open. A successful send must
// fill in accepted. Warnings that the user has seen already are not repeated.
func (o *order) carryOut(send sendFunc, accepted *control.Accepted, seen []string) error {
	ctx, stop := o.c.catchSignals(context.Background())
	defer stop()
	if err := o.submit(ctx, send, true); err != nil {
		return err
	}
	if accepted.Cluster == "" {
		return errors.New("the member's response names no cluster; " + seeStatus)
	}
	for _, warning := range accepted.Warnings {
		if !slices.Contains(seen, warning) {
			o.say("Warning: " + warning)
		}
	}
	o.say(fmt.Sprintf("Creating cluster %s with %s", accepted.Cluster, accepted.Source))
	return o.follow(ctx, accepted.Cluster)
}

// submit sends a request until a member accepts it or rejects it for good, or the time is up. The changes argument
// says whether the request has an effect, in which case it is repeated only if it provably had none.
func (o *order) submit(ctx context.Context, send sendFunc, changes bool) error {
	deadline := o.c.Clock.Now().Add(o.patience)
	var lost *lostRequest
	attempt := func(endpoint string) error {
		// Asking for the status first also keeps keys and snapshots away from servers that have no use for them.
		status, err := o.client.statusAt(ctx, endpoint, min(orderStatusTimeout, o.patience))
		if err != nil {
			return err
		}
		if lost != nil {
			if err := lost.check(status, o.c.Clock.Now()); err != nil {
				return err
			}
			lost = nil
		}
		o.before = status.Summary
		err = send(ctx, endpoint)
		if f, ok := errors.AsType[*endpointFailure](err); ok && f.kind == noResponse && changes {
			lost = &lostRequest{cause: f, at: o.c.Clock.Now(), before: status}
			return lost.unsettled()
		}
		return err
	}
	for {
		err := o.client.first(attempt)
		all, _ := errors.AsType[endpointFailures](err)
		temporary := isKind(err, control.NotYet) || all.has(notConnected, noResponse)
		expired := !o.c.Clock.Now().Before(deadline)
		switch {
		case err == nil:
			return nil
		case lost != nil && ctx.Err() != nil:
			return errors.New("interrupted, but the member may have accepted the command; " + seeStatus)
		case ctx.Err() != nil:
			return errors.New("interrupted; nothing was changed")
		case errors.Is(err, errMaybeOurs):
			return err
		case lost != nil && (expired || !temporary):
			return fmt.Errorf("%s may have accepted the command, but its response was lost; %s",
				lost.cause.endpoint, seeStatus)
		case !temporary:
			return o.client.withExitCode(err)
		case expired:
			return o.client.withExitCode(fmt.Errorf("gave up after %v: %w", o.patience, err))
		}
		o.say("Waiting: " + err.Error())
		o.pause(ctx)
	}
}

// lostRequest is a request that got no response, and that may nevertheless have been accepted.
type lostRequest struct {
	cause  *endpointFailure
	at     time.Time
	before *control.Status // the status just before the request
}

var errMaybeOurs = errors.New("the response was lost, so it is unknown whether that is the result of this command")

// check returns nil if the status proves that the request had no effect.
func (l *lostRequest) check(status *control.Status, now time.Time) error {
	for _, p := range status.Peers {
		if p.FailedOrder != "" && !mentions(l.before, p.FailedOrder) {
			return fmt.Errorf("%w (%w)", orderFailure(status, p), errMaybeOurs)
		}
		for _, id := range []string{p.Order, p.Cluster} {
			if id != "" && !mentions(l.before, id) {
				return fmt.Errorf("the members have started cluster %s, but %w; %s",
					safetext.Escape(id), errMaybeOurs, seeStatus)
			}
		}
	}
	if !allRespond(status) || now.Sub(l.at) < statusLag {
		return l.unsettled()
	}
	return nil
}

func (l *lostRequest) unsettled() error {
	message := fmt.Sprintf("checking whether the command took effect (%v)", l.cause)
	return &control.Error{Kind: control.NotYet, Message: message}
}

// mentions reports whether any peer has the given cluster, or an order for it.
func mentions(status *control.Status, cluster string) bool {
	return slices.ContainsFunc(status.Peers, func(p control.Peer) bool {
		return p.Cluster == cluster || p.Order == cluster || p.FailedOrder == cluster
	})
}

func allRespond(status *control.Status) bool {
	return !slices.ContainsFunc(status.Peers, func(p control.Peer) bool { return p.Listed && p.State == control.Silent })
}

func orderFailure(status *control.Status, p control.Peer) error {
	peer := peerLabel(status, p)
	return errors.New(escapeLines(fmt.Sprintf("%s could not create the cluster: %s", peer, p.Failure)))
}

// follow prints the progress until the given cluster is open, or until it is clear that it never will be.
func (o *order) follow(ctx context.Context, cluster string) error {
	start := o.c.Clock.Now()
	heard := start   // when a member last responded
	pending := start // when the order was last seen, or could have been hidden on a silent peer
	for ; ; o.pause(ctx) {
		status, endpoint, err := o.client.status(ctx, orderStatusTimeout)
		all, _ := errors.AsType[endpointFailures](err)
		now := o.c.Clock.Now()
		switch {
		case err == nil && status.Open && status.Cluster == cluster:
			o.settle(ctx, status)
			return nil
		case ctx.Err() != nil:
			return errors.New("stopped watching, but the members continue with the command; " + seeStatus)
		case isKind(err, control.Denied), all.has(askElsewhere):
			// The new cluster has the users of its backup or snapshot.
			heard, pending = now, now
			o.say("The members now require other credentials to show the progress; waiting until they are ready")
			// A member that says Elsewhere has no data yet, so it cannot be ready.
			if isKind(err, control.Denied) && o.client.ready(ctx, endpoint, orderStatusTimeout) {
				return nil
			}
			continue
		case err != nil && now.Sub(heard) >= max(orderPatience, o.patience):
			return failf(exitConnection, "lost contact with the members, which may still complete the command: %w", err)
		case err != nil:
			if now.Sub(heard) >= statusLag { // shorter outages are normal, because the members restart their listeners
				o.say("Waiting: " + err.Error())
			}
			pending = now
			continue
		}

		heard = now
		failed := slices.IndexFunc(status.Peers, func(p control.Peer) bool { return p.FailedOrder == cluster })
		switch {
		case failed >= 0:
			return orderFailure(status, status.Peers[failed])
		case !status.Open && (mentions(status, cluster) || !allRespond(status)):
			pending = now
			if status.Summary != o.before || now.Sub(start) >= statusLag { // an old summary may ask for this command
				o.say(status.Summary)
			}
		case now.Sub(pending) < statusLag: // the status may predate the order
		case status.Open:
			return failf(exitExists, "cluster %s has opened instead; %s", safetext.Escape(status.Cluster), seeStatus)
		default:
			return fmt.Errorf("the members dropped the command, probably because one of them restarted; "+
				"run it again. The status is: %s", safetext.Escape(status.Summary))
		}
	}
}

// settle gives the peers a moment to notice that their cluster has opened, so that the user's next command finds all
// of them serving. The order has succeeded in any case.
func (o *order) settle(ctx context.Context, status *control.Status) {
	deadline := o.c.Clock.Now().Add(statusLag)
	for !status.Healthy && o.c.Clock.Now().Before(deadline) {
		o.pause(ctx)
		var err error
		status, _, err = o.client.status(ctx, statusLag)
		if err != nil {
			return
		}
	}
}

// clusterOpened is the result of an order.
type clusterOpened struct {
	cluster string
	details any // for JSON
}

func (a *clusterOpened) value() any { return escapedJSON(a.details) }

func (a *clusterOpened) simple(w *simpleWriter) {
	w.printf("Cluster %s is open and serves clients\n", safetext.Escape(a.cluster))
}
