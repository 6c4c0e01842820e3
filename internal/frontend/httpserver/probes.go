package httpserver

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base/safetext"
	"keelson/internal/config"
	"keelson/internal/server/closure"
	"keelson/internal/state/alarm"
)

// check is one line of /livez or /readyz.
type check struct {
	name string
	run  func(ctx context.Context) error
}

func livezChecks(h Health) []check {
	return []check{{"serializable_read", func(ctx context.Context) error { return h.Read(ctx, false) }}}
}

func readyzChecks(h Health) []check {
	return []check{
		{"data_corruption", func(context.Context) error { return corruption(h) }},
		{"serializable_read", func(ctx context.Context) error { return h.Read(ctx, false) }},
		{"linearizable_read", func(ctx context.Context) error { return h.Read(ctx, true) }},
		{"non_learner", func(context.Context) error {
			if h.IsLearner() {
				return errors.New("not supported for learner")
			}
			return nil
		}},
	}
}

func corruption(h Health) error {
	for _, a := range h.Alarms() {
		if a.Kind == alarm.Corrupt {
			return errors.New("alarm activated: CORRUPT")
		}
	}
	return nil
}

// probe serves /livez or /readyz with all checks, or one of their subpaths with a single check.
type probe struct {
	kind    string // "livez"
	path    string // "/livez/serializable_read"
	checks  []check
	storage StorageHealth                  // checked before the others; may be nil
	closed  *closure.Set                   // its reasons are listed only while they apply; may be nil
	notes   func() []string                // additional lines; may be nil
	cluster func(context.Context) []string // Config.ClusterProblems; may be nil
	waiting func() string                  // Config.Waiting; may be nil
	observe HealthObserver
	lg      *zap.Logger
}

// storageCheck is the name of the StorageHealth check. Because etcd has no such check, it appears in the
// output only when it fails.
const storageCheck = "storage"

// installProbe registers the path of p's kind, and one path below it for each check.
func installProbe(mux *http.ServeMux, p probe) {
	p.path = "/" + p.kind
	mux.Handle(p.path, &p)
	for _, c := range p.checks {
		one := &probe{kind: p.kind, path: p.path + "/" + c.name, checks: []check{c}, observe: p.observe, lg: p.lg}
		mux.Handle(one.path, one)
	}
}

func (p *probe) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rejectNonGET(w, r) {
		p.lg.Warn("Health request error", zap.String("path", p.path), zap.Int("status-code", http.StatusMethodNotAllowed))
		return
	}
	q := r.URL.Query()
	if reason := p.waitingReason(); reason != "" {
		// The checks would take seconds to find that there is no leader, and would log an error for every probe.
		w.Header().Set(config.StorageProblemHeader, safetext.Escape(reason))
		http.Error(w, strings.TrimSuffix(reason+"\n"+p.clusterLines(r), "\n"), http.StatusServiceUnavailable)
		return
	}
	lines, ok := p.run(r.Context(), w.Header(), q["exclude"])
	if p.notes != nil {
		for _, note := range p.notes() {
			lines += "[!]" + safetext.Escape(note) + "\n"
		}
	}
	lines += p.clusterLines(r)
	if !ok {
		http.Error(w, lines, http.StatusServiceUnavailable)
		p.lg.Error(
			"Health check error",
			zap.String("path", p.path),
			zap.String("reason", lines),
			zap.Int("status-code", http.StatusServiceUnavailable),
		)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, verbose := q["verbose"]; !verbose {
		lines = ""
	}
	_, _ = fmt.Fprint(w, lines+"ok\n") // fails only if the client has disconnected
	p.lg.Debug(
		"Health check OK",
		zap.String("path", p.path),
		zap.String("reason", lines),
		zap.Int("status-code", http.StatusOK),
	)
}

func (p *probe) waitingReason() string {
	if p.waiting == nil {
		return ""
	}
	return p.waiting()
}

// clusterLines returns a line for each problem of the cluster, if the request is verbose. Ordinary probes must not
// depend on other members.
func (p *probe) clusterLines(r *http.Request) (lines string) {
	if p.cluster == nil || !r.URL.Query().Has("verbose") {
		return ""
	}
	for _, sentence := range p.cluster(r.Context()) {
		lines += "[!]cluster: " + safetext.Escape(sentence) + "\n"
	}
	return lines
}

// run runs the checks that are not excluded, one after the other. It also reports a failed storage check in
// the response header, where etcdctl looks for it.
func (p *probe) run(ctx context.Context, header http.Header, excluded []string) (lines string, ok bool) {
	p.warnUnknown(excluded)
	if p.storage != nil && !slices.Contains(excluded, storageCheck) {
		if reason := p.storage.Unfit(); reason != "" {
			header.Set(config.StorageProblemHeader, reason)
			// The other checks are skipped because their reads could wait for the request timeout.
			return fmt.Sprintf("[-]%s failed: %s\n", storageCheck, safetext.Escape(reason)), false
		}
	}
	var b strings.Builder
	ok = true
	for _, reason := range p.closed.Active() {
		ok = false
		fmt.Fprintf(&b, "[-]%s failed: %s\n", reason.Name, safetext.Escape(reason.Text))
	}
	for _, c := range p.checks {
		if slices.Contains(excluded, c.name) {
			continue
		}
		err := c.run(ctx)
		p.observe.HealthChecked(p.kind, c.name, err == nil)
		if err != nil {
			ok = false
			fmt.Fprintf(&b, "[-]%s failed: %v\n", c.name, err)
			continue
		}
		fmt.Fprintf(&b, "[+]%s ok\n", c.name)
	}
	return b.String(), ok
}

// warnUnknown logs excluded checks that do not exist. They are not an error, because another version
// may have them.
func (p *probe) warnUnknown(excluded []string) {
	var unknown []string
	for _, name := range excluded {
		known := name == storageCheck || slices.ContainsFunc(p.checks, func(c check) bool { return c.name == name })
		if name != "" && !known {
			unknown = append(unknown, name)
		}
	}
	if len(unknown) > 0 {
		p.lg.Warn("some health checks cannot be excluded", zap.Strings("missing-health-checks", unknown))
	}
}
