package app

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"keelson/internal/base/errs"
	"keelson/internal/server/authsync"
)

const (
	// settleWait is how long the connections of clients wait for the first comparison with --auth-file. Waiting is
	// better than an error, because etcd's clients do not retry writes. After this time the listeners are served
	// anyway, so that probes get a response, and clients are rejected until the member has settled.
	settleWait = 5 * time.Second
	// catchUpRetry is the pause after a failed attempt to catch up with the cluster.
	catchUpRetry = time.Second
)

// Ready is closed when the client listeners should be served. That is when Server.Ready is closed, or a little later
// if authentication must be checked first. Clients may still be rejected then, see Closed.
func (m *Member) Ready() <-chan struct{} { return m.ready }

// startAuthFile starts applying --auth-file, or the check that replaces it, and sets the channel of Ready.
func (m *Member) startAuthFile() {
	var prepare func() (serve bool)
	switch {
	case m.cfg.Auth.File != "":
		m.AuthFile = m.newAuthFile()
		m.Closed.Add(m.AuthFile.Reason())
		m.out.Metrics.Register(authFileGauge(m.AuthFile))
		m.Server.Life().Go("auth file", m.AuthFile.Run)
		prepare = m.awaitSettled
	case m.cfg.Auth.RootPasswordVariable != "":
		prepare = m.requireAuth
	default:
		m.ready = m.Server.Ready()
		return
	}
	ready, life := make(chan struct{}), m.Server.Life()
	m.ready = ready
	life.Go("auth at startup", func() {
		select {
		case <-m.Server.Ready():
		case <-life.Done():
			return
		}
		if prepare() {
			close(ready)
		}
	})
}

func (m *Member) newAuthFile() *authsync.Syncer {
	s := m.Server
	return authsync.New(authsync.Config{
		Path: m.cfg.Auth.File, FS: m.out.FS, ID: m.r.memberID,
		Store: m.r.machine.Auth, Members: m.r.machine.Members, Users: s.Users, Peers: m.peers,
		Ready: s.Ready(), Linearize: s.Linearize, CheckRoot: s.Callers().CheckRoot,
		CanPropose: func() bool { return s.HasLeader() && s.Health.Unfit() == "" },
		Exit:       func(err error) { m.end(err) },
		Clock:      m.out.Clock, Life: s.Life(), Logger: m.out.Logger, Guard: m.out.Metrics.Guard,
	})
}

func authFileGauge(file *authsync.Syncer) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keelson_auth_file_in_force",
		Help: "1 if authentication is on and the users and roles match this member's --auth-file, 0 otherwise.",
	}, func() float64 {
		if file.InForce() {
			return 1
		}
		return 0
	})
}

// awaitSettled waits up to settleWait for the first comparison. It returns false if the member stops first.
func (m *Member) awaitSettled() bool {
	life := m.Server.Life()
	timer := life.Timer(settleWait)
	defer life.Release(timer)
	select {
	case <-m.AuthFile.Settled():
	case <-timer.C():
	case <-life.Done():
		return false
	}
	return true
}

// rootPasswordError is the error of requireAuth.
type rootPasswordError struct{ variable string }

func (e rootPasswordError) Error() string {
	return e.variable + " is set, but only --auth-file can set a root password, and authentication is off"
}

// requireAuth stops the member if authentication is off although the environment has a root password for the scripts
// of Bitnami's image. The operator believes that such a cluster is protected. It reports whether authentication is on.
func (m *Member) requireAuth() bool {
	life, store := m.Server.Life(), m.r.machine.Auth
	// A member that is joining may not have applied AuthEnable yet.
	for !store.View().Enabled() && m.Server.Linearize(life.Context()) != nil {
		if !life.Sleep(life.Context(), catchUpRetry) {
			return false
		}
	}
	if store.View().Enabled() {
		return true
	}
	variable := m.cfg.Auth.RootPasswordVariable
	m.end(&errs.Advice{
		Err:  rootPasswordError{variable},
		Next: fmt.Sprintf("declare the user root in such a file, or unset %s to run without authentication", variable),
	})
	return false
}
