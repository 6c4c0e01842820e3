package app

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/config/authfile"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/rafthttp"
	"keelson/internal/ops/autopilot"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/telemetry/observability"
)

// Machine provides the listeners for a member under autopilot. The simulator has its own.
type Machine interface {
	// Outside returns the environment for one startup, with new metrics.
	Outside() Outside
	// Start passes its arguments to StartMember and serves the member. The stop function stops it. The channel delivers
	// the result of Member.Failure, or the error of a listener.
	Start(context.Context, *config.Config, Outside) (m *Member, failed <-chan error, stop func(), err error)
	// Idle serves the handlers on the peer URLs and the client URLs while no member runs.
	Idle(ctx context.Context, cfg *config.Config, out Outside, h IdleHandlers) (stop func(), err error)
}

// IdleHandlers are the handlers of a process that has no running member.
type IdleHandlers struct{ Peers, Clients, Metrics http.Handler }

// flight tells a member that is starting about the pilot that started it.
type flight struct {
	pilot *autopilot.Pilot
	plan  *bootstrap.Plan // nil for a member with data
}

// planned returns the identity of a member that has no raft log.
func (f *flight) planned() (bootstrap.Plan, error) {
	if f.plan == nil {
		return bootstrap.Plan{}, fmt.Errorf("the data directory has files of a member, but %w", errNoRaftLog)
	}
	return *f.plan, nil
}

// Autopilot runs a member under --peers.
type Autopilot struct {
	cfg     config.Config
	machine Machine
	pilot   *autopilot.Pilot
	client  *rafthttp.Transport // only makes requests
}

// NewAutopilot reads the keys that autopilot needs. The caller must call Run.
func NewAutopilot(cfg config.Config, machine Machine) (*Autopilot, error) {
	a := &Autopilot{cfg: cfg, machine: machine}
	out := machine.Outside()
	newID, err := newGenerationIDs(out.Secret)
	if err != nil {
		return nil, err
	}
	flags := cfg.Autopilot
	c := autopilot.Config{
		Name: membership.ValidName(cfg.Name), Token: cfg.Cluster.Token, List: peerList(&cfg, out.FS),
		Listening:     cfg.Listen.Peer.String(),
		RestartOnMove: flags.DeriveClientURLs, MaxLearners: cfg.Cluster.MaxLearners,
		Policy: autopilot.Policy{
			BootstrapUntil: flags.BootstrapUntil, BootstrapAlways: flags.BootstrapAlways,
			RecoverAfter: flags.RecoverAfter, RecoverMaxAge: flags.RecoverMaxAge,
		},
		Host: host{a}, FS: out.FS, Dirs: datadir.Of(cfg.DataDir, cfg.WALDir),
		Unlock: a.keys(out, false), NewKeys: a.keys(out, true),
		Timeout: max(2*time.Second, dialTimeout(&cfg)), NewID: func() uint64 { return uint64(newID()) },
		Clock: out.Clock, Logger: out.Logger, Guard: out.Metrics.Guard,
	}
	if !flags.DerivePeerURL {
		c.PeerURLs = cfg.Advertise.Peer.Strings()
	}
	if name := cfg.Auth.File; name != "" {
		c.CheckUsers = func() error {
			_, err := authfile.Load(out.FS, name)
			return err
		}
		c.IsRoot = rootInFile(&cfg, out.FS)
	}
	if err := a.useBackups(&c, out); err != nil {
		return nil, err
	}
	dial := out.DialPeer
	if dial == nil {
		dial = dialFrom(cfg.LocalAddress())
	}
	a.client = rafthttp.New(rafthttp.Config{
		Version: config.Version, Clock: out.Clock, Logger: out.Logger,
		DialTimeout: dialTimeout(&cfg), DialContext: dial, TLS: out.toPeers(),
	})
	c.HTTP, c.CloseIdle = a.client.RoundTripper(), a.client.CloseIdle
	a.pilot = autopilot.New(c)
	return a, nil
}

// Run starts and stops the member as autopilot sees fit, until ctx ends or the member fails.
func (a *Autopilot) Run(ctx context.Context) error {
	defer a.client.Stop()
	return a.pilot.Run(ctx)
}

// Commands returns the handler for the requests of `etcdctl cluster`.
func (a *Autopilot) Commands() http.Handler { return a.pilot.CommandHandler(commonName(&a.cfg)) }

// maxPeersBytes limits the file of --peers.
const maxPeersBytes = 64 << 10

// peerList returns the function that reads the current list of peers.
func peerList(cfg *config.Config, files vfs.FS) func() ([]string, error) {
	name, fromFile := cfg.Autopilot.File()
	if !fromFile {
		list, err := cfg.ParsePeers(cfg.Autopilot.Peers)
		return func() ([]string, error) { return list, err }
	}
	return func() ([]string, error) {
		text, err := vfs.ReadFile(files, name, maxPeersBytes)
		if err != nil {
			return nil, err
		}
		return cfg.ParsePeers(string(text))
	}
}

// keys returns a function that unlocks the keyring of a member, or creates it for a new member.
func (a *Autopilot) keys(out Outside, create bool) func(context.Context, datadir.Dirs) (*encryption.Keys, error) {
	return func(ctx context.Context, dirs datadir.Dirs) (*encryption.Keys, error) {
		sources, err := keyring.ParseSources(a.cfg.Encryption.Key)
		if err != nil {
			return nil, a.cfg.NameVariables(err, "encryption-key")
		}
		o := keyring.Options{
			FS: out.FS, Member: dirs.Member, Sources: sources, Clock: out.Clock,
			Getenv: out.Getenv, RunProgram: out.RunProgram, Logger: out.Logger,
		}
		if !create {
			return keyring.Unlock(ctx, o)
		}
		o.DataDirs, o.Empty = []string{dirs.Data, dirs.WAL}, true
		ring, err := keyring.Open(ctx, o)
		return ring.Keys(), err
	}
}

// useBackups gives the pilot the repository, and the key that can do the most with it.
func (a *Autopilot) useBackups(c *autopilot.Config, out Outside) error {
	backups, err := backupConfig(&a.cfg.Backup, planMemory(&a.cfg).uploadPart, out)
	if err != nil {
		return err
	}
	c.Store, c.BackupKey = backups.Store, backups.Key
	if a.cfg.Backup.Identity == "" {
		return nil
	}
	c.BackupKey, err = backup.ReadRestoreKey(out.FS, a.cfg.Backup.Identity)
	if err != nil {
		return fmt.Errorf("cannot read the file that --backup-identity names: %w", withoutPath(err))
	}
	c.CanDecrypt = true
	return nil
}

// host is the autopilot.Host of an Autopilot.
type host struct{ *Autopilot }

func (h host) Start(ctx context.Context, s autopilot.Start) (autopilot.Member, error) {
	cfg := h.cfg
	if s.Address != "" {
		cfg = cfg.At(s.Address)
	}
	out := h.outside()
	out.flight = &flight{pilot: h.pilot, plan: s.Plan}
	m, failed, stop, err := h.machine.Start(ctx, &cfg, out)
	if err != nil {
		return nil, asHalt(err)
	}
	return newPiloted(m, failed, stop), nil
}

func (h host) Idle(ctx context.Context) (stop func(), err error) {
	out := h.outside()
	metrics := route("/metrics", out.Metrics.Handler(func() {}), startingPage(h.pilot.Waiting))
	// Anything else on the peer port finds the member down, which is what raft and etcd's tools must conclude.
	down := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	return h.machine.Idle(ctx, &h.cfg, out, IdleHandlers{
		Peers:   route(autopilot.PeerPath, h.pilot.PeerHandler(), down),
		Clients: out.Metrics.Guard.Handler("http", route(control.Prefix, h.Commands(), metrics)),
		Metrics: out.Metrics.Guard.Handler("http", metrics),
	})
}

// outside returns the environment for one startup, whose metrics include the pilot's.
func (h host) outside() Outside {
	out := h.machine.Outside()
	states := []string{string(control.Waiting), string(control.Creating), string(control.Joining), string(control.Serving)}
	var actions []string
	for _, action := range autopilot.Actions {
		actions = append(actions, string(action))
	}
	out.Metrics.CollectAutopilot(states, actions, func() observability.Autopilot {
		f := h.pilot.Figures()
		values := observability.Autopilot{
			State: string(f.State), Actions: map[string]int64{}, FailureTolerance: f.Tolerance, MayBootstrap: f.MayBootstrap,
		}
		for action, n := range f.Actions {
			values.Actions[string(action)] = n
		}
		return values
	})
	return out
}
