package httpserver

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/server/closure"
	"keelson/internal/state/alarm"
)

// Health provides the server state that the health pages report. Its methods may be called from any goroutine.
// Only Read blocks.
type Health interface {
	// Alarms returns the active alarms of all members.
	Alarms() []alarm.Alarm
	HasLeader() bool
	IsLearner() bool
	// Read performs a small read as a client would. It returns when ctx is done or the server's request
	// timeout expires, at the latest.
	Read(ctx context.Context, linearizable bool) error
}

// StorageHealth says whether the member's storage lets it do its job. Its methods never block.
type StorageHealth interface {
	// Unfit returns why the member cannot do its job, or "" if it can.
	Unfit() string
	// Withdrawn reports whether the member has left its clients to healthier members.
	Withdrawn() bool
}

// HealthObserver receives the results of health checks, for metrics.
type HealthObserver interface {
	// HealthReported records the result of a request for /health.
	HealthReported(healthy bool)
	// HealthChecked reports one check of "livez" or "readyz".
	HealthChecked(kind, name string, ok bool)
}

// healthResponse is the body of /health. The fields are encoded in the order listed.
type healthResponse struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

// healthPage serves /health.
type healthPage struct {
	health  Health
	storage StorageHealth // may be nil
	closed  *closure.Set  // may be nil
	observe HealthObserver
	lg      *zap.Logger
}

func (p *healthPage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rejectNonGET(w, r) {
		p.lg.Warn("/health error", zap.Int("status-code", http.StatusMethodNotAllowed))
		return
	}
	q := r.URL.Query()
	reason := p.whyUnhealthy(r.Context(), q["exclude"], q.Get("serializable") == "true")
	p.observe.HealthReported(reason == "")

	response := healthResponse{Health: "true"}
	if reason != "" {
		response = healthResponse{Health: "false", Reason: reason}
	}
	body, err := json.Marshal(response)
	if err != nil { // two strings always encode
		panic(err)
	}
	if reason != "" {
		http.Error(w, string(body), http.StatusServiceUnavailable)
		p.lg.Warn("/health error", zap.ByteString("output", body), zap.Int("status-code", http.StatusServiceUnavailable))
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(body) // fails only if the client has disconnected
	p.lg.Debug("/health OK", zap.Int("status-code", http.StatusOK))
}

// whyUnhealthy checks alarms, the leader and a read. It returns the reason, or "" if healthy.
func (p *healthPage) whyUnhealthy(ctx context.Context, excluded []string, serializable bool) string {
	for _, a := range p.health.Alarms() {
		if slices.Contains(excluded, a.Kind.String()) {
			p.lg.Debug("/health excluded alarm", zap.Stringer("alarm", a.Kind))
			continue
		}
		p.lg.Warn("serving /health false due to an alarm", zap.Stringer("member-id", a.Member), zap.Stringer("alarm", a.Kind))
		switch a.Kind {
		case alarm.NoSpace, alarm.Corrupt:
			return "ALARM " + a.Kind.String()
		}
		return "ALARM UNKNOWN"
	}
	if reason := p.storageProblem(excluded, serializable); reason != "" {
		return "STORAGE ERROR:" + reason
	}
	// A restart would not open a closed member any sooner, so liveness probes succeed.
	if closed := p.closed.Active(); len(closed) > 0 && !isLivenessProbe(excluded, serializable) {
		return "NOT SERVING:" + closed[0].Text
	}
	if !serializable && !p.health.HasLeader() {
		p.lg.Warn("serving /health false; no leader")
		return "RAFT NO LEADER"
	}
	if err := p.health.Read(ctx, !serializable); err != nil && !isAuthError(err) {
		p.lg.Warn("serving /health false; Range fails", zap.Error(err))
		return "RANGE ERROR:" + err.Error()
	}
	return ""
}

// storageProblem returns why the member cannot do its job, or "". Liveness probes exclude NOSPACE or
// ask for a serializable check, and should not restart a member that is still its clients' best
// choice. For those probes, only a member that has withdrawn is unhealthy.
func (p *healthPage) storageProblem(excluded []string, serializable bool) string {
	if p.storage == nil {
		return ""
	}
	if isLivenessProbe(excluded, serializable) && !p.storage.Withdrawn() {
		return ""
	}
	return p.storage.Unfit()
}

// isLivenessProbe reports whether a request for /health has the parameters that liveness probes use.
func isLivenessProbe(excluded []string, serializable bool) bool {
	return serializable || slices.Contains(excluded, alarm.NoSpace.String())
}

// isAuthError reports whether a read failed only for lack of permissions, which counts as healthy.
func isAuthError(err error) bool {
	return errors.Is(err, errs.ErrUserEmpty) || errors.Is(err, errs.ErrPermissionDenied)
}

// rejectNonGET responds with status 405 unless the method is GET, and reports whether it did.
func rejectNonGET(w http.ResponseWriter, r *http.Request) bool {
	if r.Method == http.MethodGet {
		return false
	}
	w.Header().Set("Allow", http.MethodGet)
	http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
	return true
}
