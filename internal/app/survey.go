package app

import (
	"context"
	"net/http"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/config/authfile"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/survey"
)

// newSurveys returns the service that tells clients about all members. The member's server must exist.
func (m *Member) newSurveys() *survey.Service {
	s := m.Server
	c := survey.Config{
		MemberID: m.r.memberID, ClusterID: m.r.clusterID, Members: m.r.machine.Members.All,
		Report: m.Report, Connected: m.peers.connected, Peers: m.peers.HTTP,
		Clock: m.out.Clock, Life: s.Life(), Guard: m.out.Metrics.Guard,
	}
	throttle := control.NewThrottle(s.Life())
	if f := m.out.flight; f != nil {
		c.Autopilot, throttle = f.pilot.Describe, f.pilot.Throttle()
	}
	committed := base.Index(m.r.replay.HardState.GetCommit())
	return &survey.Service{
		Surveyor: survey.New(c), Callers: s.Callers(), Throttle: throttle, IsRootInFile: rootInFile(m.cfg, m.out.FS),
		Replayed: func() bool { return isClosed(s.Ready()) || s.Applied() >= committed }, Ready: s.Ready(),
	}
}

// surveying is the subset of *survey.Service that the Operations service uses.
type surveying interface {
	Survey(context.Context, *keelsonv1.SurveyRequest) (*keelsonv1.SurveyResponse, error)
}

// rootInFile returns a function that checks credentials against --auth-file, or nil without that flag.
func rootInFile(cfg *config.Config, files vfs.FS) func(control.Credentials) bool {
	name := cfg.Auth.File
	if name == "" {
		return nil
	}
	return func(who control.Credentials) bool {
		file, err := authfile.Load(files, name)
		return err == nil && file.IsRoot(who.User, who.Password, who.CommonName)
	}
}

// commonName returns a function that finds the user whom a request's certificate names. As for gRPC, a certificate
// names a user only with --client-cert-auth.
func commonName(cfg *config.Config) func(*http.Request) string {
	return func(r *http.Request) string {
		if !cfg.ClientTLS.ClientCertAuth || r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
			return ""
		}
		return r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
}
