package app

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"path"
	"strings"
	"sync/atomic"

	"keelson/internal/base/safetext"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/autopilot"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/repair"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
)

// newRepair returns the manager that repairs the files of r. The keyring must be open.
func (rc *recoverer) newRepair(r *recovered) *repair.Manager {
	var urls []string
	if rc.flight != nil {
		urls = rc.flight.pilot.Others()
	}
	initial, _ := config.ParseInitialCluster(rc.cfg.Cluster.Initial) // only the first startup needs the flag
	for name, us := range initial {
		if name != rc.cfg.Name && len(initial) > 1 {
			urls = append(urls, us.Strings()...)
		}
	}
	return repair.New(repair.Config{
		Enabled:   rc.cfg.Scrub.SelfRepair && !rc.cfg.ForceNewCluster,
		Rejoins:   rc.cfg.Autopilot.Enabled(),
		Name:      membership.ValidName(rc.cfg.Name),
		Peers:     urls,
		FS:        rc.fs,
		Dirs:      datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir),
		ScrubFile: path.Join(r.memberDir, scrubFile),
		WAL:       rc.walOptions(r),
		Transfer: transfer.Options{
			FS: rc.fs, Keys: r.ring.Keys(), StateDir: r.memberDir, Clock: rc.clock, Logger: rc.logger,
			SegmentBytes: rc.sizes.RevlogSegmentBytes, TailBytes: rc.sizes.RevlogTailBytes,
		},
		Connect: func() (http.RoundTripper, func()) {
			client, stop := rc.connect()
			return rc.calls.Transport(client, 0), stop // the body of each request names the member
		},
		Begin:  rc.repairing,
		Alive:  rc.askForTime,
		Clock:  rc.clock,
		Logger: rc.logger,
	})
}

// runRepair finishes a repair that began at startup, and stops the member if it needs another repair.
func (m *Member) runRepair(ctx context.Context) {
	m.r.repair.Report(m.Scrub)
	m.background.Go(func() {
		if err := m.r.repair.Run(ctx, m.repairParts(), m.Scrub, m.out.Restarts); err != nil {
			m.end(err)
		}
	})
}

// repairParts returns the parts of the running member that repairs use.
func (m *Member) repairParts() *repair.Running {
	s := m.Server
	return &repair.Running{
		ID: m.r.memberID, ClusterID: m.r.clusterID, Digests: m.cfg.Scrub.Digests > 0,
		Members: m.r.machine.Members, Alarms: m.r.machine.Alarms,
		Member: s, Leadership: s.Leader(), Membership: s.Cluster, Hashes: s.HashCheck, Snapshots: s.CatchUp,
		Generation: s.Generation.Current, Progress: m.replica.Progress, Clock: m.out.Clock, Life: s.Life(),
	}
}

// NewRepairLeader returns the handler through which other members ask this member to repair them.
func (m *Member) NewRepairLeader() *repair.Leader {
	return &repair.Leader{
		Running: m.repairParts(), FirstRevision: m.r.firstRevision, MaxLearners: m.cfg.Cluster.MaxLearners,
		Verify: m.verifier.Verify, Logger: m.out.Logger, Guard: m.out.Metrics.Guard,
	}
}

// peerHandlerDuringRepair confirms this member's requests. It closes the connection of any other
// request without a response, so that the member appears to be down.
func peerHandlerDuringRepair(calls *peerapi.Calls) http.Handler {
	return route(peerapi.ConfirmPath, calls, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic(http.ErrAbortHandler)
	}))
}

// startMember starts the member. A repair or a wait for the backup repository may take minutes, so meanwhile the
// node rejects connections instead of leaving them waiting as in a normal startup. Doing so consumes the listeners,
// so they are reopened afterward.
func (n *Node) startMember(ctx context.Context, out Outside) (err error) {
	repaired := false
	var waiting atomic.Value
	waiting.Store("")
	out.Waiting = func(reason string) { waiting.Store(reason) }
	out.Repairing = func(peers http.Handler) {
		repaired = true
		probes := startingPage(func() string { return waiting.Load().(string) })
		h := IdleHandlers{Peers: peers, Clients: probes, Metrics: probes}
		if f := out.flight; f != nil {
			h.Peers = route(autopilot.PeerPath, f.pilot.PeerHandler(), peers)
			commands := f.pilot.CommandHandler(commonName(n.cfg))
			h.Clients = out.Metrics.Guard.Handler("http", route(control.Prefix, commands, probes))
		}
		n.serveWithoutMember(h)
	}
	n.member, err = StartMember(ctx, n.cfg, out)
	if !repaired {
		return err
	}
	shutdown(n.fronts, out.Logger)
	n.fronts, n.peers, n.clients, n.metrics, n.consoles = nil, nil, nil, nil, nil
	if err != nil {
		return err
	}
	if err = n.bind(ctx); err != nil {
		_ = n.member.Stop() // the bind error is more useful
	}
	return err
}

// startingPage fails all requests except /livez, because a restart would only begin the repair or the wait again.
// The waiting function returns why the member is waiting, or "" during a repair.
func startingPage(waiting func() string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/livez") {
			_, _ = w.Write([]byte("ok\n")) // fails only if the client is gone
			return
		}
		reason := cmp.Or(waiting(), "this member is being repaired")
		// etcdctl shows this header when its connection is rejected.
		w.Header().Set(config.StorageProblemHeader, safetext.Escape(reason))
		http.Error(w, reason, http.StatusServiceUnavailable)
	}
}

// closeEach closes every connection of a listener.
func closeEach(l net.Listener) error {
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		_ = c.Close() // nothing was written
	}
}
