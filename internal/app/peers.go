package app

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/rafthttp"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/survey"
)

// peers holds the connections to other members and the client for requests to them.
type peers struct {
	*rafthttp.Transport
	*peerapi.Client
	periodic *peerapi.Client // see rafthttp.Transport.PeriodicRoundTripper
}

// Digests implements hashcheck.Peers.
func (p peers) Digests(ctx context.Context, url string, cluster base.ClusterID) (peerapi.DigestReply, error) {
	return p.periodic.Digests(ctx, url, cluster)
}

// connected reports whether raft messages can be exchanged with a member.
func (p peers) connected(id base.MemberID) bool {
	_, ok := p.ActiveSince(id)
	return ok
}

// DialFunc opens connections to other members.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// dialTimeout returns the timeout for dialing a member, as in etcd.
func dialTimeout(cfg *config.Config) time.Duration { return time.Second + cfg.Raft.ElectionTimeout() }

// dialFrom returns a DialFunc that dials from the given local address, or nil if the address is empty.
func dialFrom(address string) DialFunc {
	if address == "" {
		return nil
	}
	d := &net.Dialer{KeepAlive: 30 * time.Second, LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	return d.DialContext
}

// newPeers returns the member's peer transport. Connections are opened as members are added.
func (m *Member) newPeers() peers {
	dial := m.out.DialPeer
	if dial == nil {
		dial = dialFrom(m.cfg.LocalAddress())
	}
	formerly, recovered := lostquorum.Former(m.out.FS, m.cfg.DataDir, m.r.clusterID)
	t := rafthttp.New(rafthttp.Config{
		Formerly:      formerly,
		Recovered:     recovered,
		Outlived:      m.outlivedBy,
		ID:            m.r.memberID,
		ClusterID:     m.r.clusterID,
		FirstRevision: m.r.firstRevision,
		Origin:        m.r.origin.Digest,
		Lineage:       m.r.machine.Generation.Lineage,
		URLs:          m.cfg.Advertise.Peer.Strings(),
		Version:       config.Version,
		Raft:          raftReceiver{m},
		Snapshots:     raftReceiver{m},
		Clock:         m.out.Clock,
		Logger:        m.out.Logger,
		Metrics:       m.out.Metrics.PeerHooks(m.r.memberID),
		Guard:         m.out.Metrics.Guard,
		Name: func(id base.MemberID) string {
			mb, _ := m.r.machine.Members.Get(id)
			return mb.Name
		},
		QueueBytes:   int(m.plan.sendQueue),
		ReadingBytes: m.plan.reading,
		ReadTimeout:  m.cfg.Cluster.PeerReadTimeout,
		WriteTimeout: m.cfg.Cluster.PeerWriteTimeout,
		DialTimeout:  dialTimeout(m.cfg),
		DialContext:  dial,
		TLS:          m.out.toPeers(),
		TLSLoads:     m.out.peerTLSLoads(),
	})
	return peers{
		Transport: t,
		Client:    &peerapi.Client{HTTP: m.calls.Transport(t.RoundTripper(), m.r.memberID)},
		periodic:  &peerapi.Client{HTTP: m.calls.Transport(t.PeriodicRoundTripper(), m.r.memberID)},
	}
}

// newCalls returns the record of this member's requests to Keelson's own peer endpoints.
func newCalls(random io.Reader) (*peerapi.Calls, error) {
	if random == nil {
		random = rand.Reader
	}
	var secret [32]byte
	if _, err := io.ReadFull(random, secret[:]); err != nil {
		return nil, fmt.Errorf("read random bytes: %w", err)
	}
	return peerapi.NewCalls(secret), nil
}

// withExtensions adds the endpoints of the features that are turned on to etcd's peer protocol. It
// also rejects members of other generations, which may only ask for this member's generation.
func (m *Member) withExtensions(h http.Handler) http.Handler {
	local, v := m.Server.Local(), m.verifier
	h = route(peerapi.ConfirmPath, m.calls, h)
	h = route(survey.ReportPath, m.surveys.Surveyor.PeerHandler(v), h)
	if m.cfg.Scrub.Digests > 0 {
		h = route(peerapi.DigestsPath, v.Guard(peerapi.DigestsHandler(local)), h)
	}
	if m.AuthFile != nil {
		h = route(peerapi.AuthFilePath, v.Guard(peerapi.AuthFileHandler(m.AuthFile.Report)), h)
	}
	if m.cfg.Scrub.SelfRepair {
		h = route(peerapi.RecordsPath, v.Guard(peerapi.RecordsHandler(local, m.out.Logger)), h)
		h = route(repair.Path, v.Hide(m.NewRepairLeader()), h)
	}
	return route(peerapi.GenerationPath, peerapi.GenerationHandler(m.Server.Generation.Report), m.peers.Fence(h))
}

// route sends requests whose path begins with prefix to the handler h, and all other requests to the handler rest.
func route(prefix string, h, rest http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			h.ServeHTTP(w, r)
			return
		}
		rest.ServeHTTP(w, r)
	})
}

// Ended delivers an error when the member must be stopped, either because the cluster was recovered without it
// or because it needs a repair (repair.ErrRestart).
func (m *Member) Ended() <-chan error { return m.ended }

// end sends err on the Ended channel. It returns false if an error is already pending.
func (m *Member) end(err error) bool {
	select {
	case m.ended <- err:
		return true
	default:
		return false
	}
}

// outlivedError ends a member whose cluster was recovered without it at the given time.
type outlivedError struct{ recovered string }

func (e outlivedError) Error() string {
	return "this member belongs to the cluster before the recovery of " + e.recovered
}

// outlivedBy stops a member whose cluster lost its quorum and was recovered without this member.
func (m *Member) outlivedBy(recovered string) {
	err := &errs.Advice{
		Err: outlivedError{recovered},
		Next: "empty its data directory, and let it join the new cluster: " +
			"etcdctl member add, then --initial-cluster-state=existing",
	}
	if m.end(err) {
		m.out.Logger.Error("the cluster was recovered without this member", zap.Error(err))
	}
}

// raftReceiver receives messages from other members. It must not be called until the member is built.
type raftReceiver struct{ m *Member }

func (p raftReceiver) Step(msg *raftpb.Message) bool { return p.m.replica.Receive(msg) }

func (p raftReceiver) Queue(msg *raftpb.Message) bool { return p.m.replica.QueueMessage(msg) }

func (p raftReceiver) Process() { p.m.replica.Process() }

func (p raftReceiver) IsRemoved(id base.MemberID) bool { return p.m.r.machine.Members.IsRemoved(id) }

func (p raftReceiver) Unreachable(id base.MemberID) { p.m.replica.Unreachable(id) }

func (p raftReceiver) SnapshotSent(id base.MemberID, ok bool) { p.m.replica.SnapshotSent(id, ok) }

func (p raftReceiver) Removed() { p.m.Server.Cluster.Leave() }

func (p raftReceiver) Receive(ctx context.Context, msg *raftpb.Message, format string, body io.Reader) error {
	start := p.m.out.Clock.Now()
	err := p.m.Server.CatchUp.Receive(ctx, msg, format, body)
	if err == nil {
		p.m.out.Metrics.StateReceived(p.m.out.Clock.Now().Sub(start))
	}
	return err
}

// A member that starts in a running cluster advances its election ticks, so that it does not wait a whole
// election timeout without a leader. It leaves advanceLeft ticks for a leader's heartbeat to arrive. Like
// etcd, it polls for peer connections for up to advanceWait.
const (
	advanceWait = 5 * time.Second
	advancePoll = 50 * time.Millisecond
	advanceLeft = 2
)

// advanceTicks advances the election ticks once peers are connected. It runs in the background at startup.
func (m *Member) advanceTicks() {
	t := m.out.Clock.NewTicker(advancePoll)
	defer t.Stop()
	for range advanceWait / advancePoll {
		select {
		case <-t.C():
		case <-m.stopping:
			return
		}
		active := 0
		for _, mb := range m.r.machine.Members.All() {
			if m.peers.connected(mb.ID) {
				active++
			}
		}
		if active > 1 {
			m.replica.AdvanceTicks(m.cfg.Raft.ElectionTicks() - advanceLeft)
			return
		}
	}
}
