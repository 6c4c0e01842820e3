package httpserver

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/pprof"
	"runtime"
	"slices"
	"strings"

	"go.uber.org/zap"
	"golang.org/x/net/trace"

	"keelson/internal/base/lifecycle"
	"keelson/internal/config"
	"keelson/internal/server/closure"
)

// Config is the configuration of the handlers.
type Config struct {
	Health Health
	// Problems describes the problems of the member, for the verbose output of /readyz.
	Problems func() []string
	// ClusterProblems describes the problems of the whole cluster. It may ask other members, so it is called only for
	// /readyz?verbose. It may be nil.
	ClusterProblems func(context.Context) []string
	// Waiting returns why the member has not served clients yet, or "" once it has. It may be nil.
	Waiting func() string
	// Storage says whether the member can do its job. It may be nil.
	Storage StorageHealth
	// Closed holds the reasons why the member serves no clients. It may be nil.
	Closed  *closure.Set
	Observe HealthObserver
	// Versions returns the server, cluster and storage versions. A version that has not been decided
	// yet is "".
	Versions func() (server, cluster, storage string)
	// Metrics serves /metrics.
	Metrics http.Handler
	// Vars returns the variables for /debug/vars in addition to the memory statistics: cmdline,
	// file_descriptor_limit, raft.status. It is called for each request.
	Vars func() map[string]any
	// Pprof enables /debug/pprof/.
	Pprof bool
	// Traces enables /debug/requests and /debug/events, the pages of golang.org/x/net/trace.
	Traces bool
	// HostWhitelist and CORS list the allowed Host headers and origins. An empty list allows all.
	HostWhitelist []string
	CORS          []string
	// Gateway serves everything under /v3/ and /keelson/. It may be nil.
	Gateway http.Handler
	// IgnoresNames reports whether the common name in a client certificate identifies a user over gRPC,
	// in which case the gateway would silently ignore it. It may be nil.
	IgnoresNames func() bool
	Logger       *zap.Logger
	// Guard logs and counts panics of the handlers. It may be nil.
	Guard *lifecycle.Guard
}

// NewClientHandler returns the handler for client URLs.
func NewClientHandler(c Config) http.Handler {
	mux := http.NewServeMux()
	costly := newCostlyPages()
	c.installHealth(mux, costly)
	mux.HandleFunc("/version", c.version)
	mux.Handle("/debug/vars", costly.limit(http.HandlerFunc(c.debugVars)))
	if c.Gateway != nil {
		mux.Handle("/v3/", c.Gateway)
		mux.Handle("/keelson/", c.Gateway)
	}
	if c.Pprof {
		installPprof(mux, c.Vars)
	}
	if c.Traces {
		mux.HandleFunc("/debug/requests", func(w http.ResponseWriter, r *http.Request) { trace.Render(w, r, true) })
		mux.HandleFunc("/debug/events", func(w http.ResponseWriter, r *http.Request) { trace.RenderEvents(w, r, true) })
	}
	h := &access{hosts: c.HostWhitelist, origins: c.CORS, ignoresNames: c.IgnoresNames, next: mux, lg: c.Logger}
	return c.Guard.Handler("http", h)
}

// NewMetricsHandler returns the handler for metrics URLs. It does not check hosts and origins,
// because monitoring systems and probes use it.
func NewMetricsHandler(c Config) http.Handler {
	mux := http.NewServeMux()
	c.installHealth(mux, newCostlyPages())
	return c.Guard.Handler("http", mux)
}

func (c *Config) installHealth(mux *http.ServeMux, costly *costlyPages) {
	mux.Handle("/metrics", costly.limit(c.Metrics))
	mux.Handle("/health", &healthPage{c.Health, c.Storage, c.Closed, c.Observe, c.Logger})
	installProbe(mux, probe{kind: "livez", checks: livezChecks(c.Health), observe: c.Observe, lg: c.Logger})
	installProbe(mux, probe{
		kind: "readyz", checks: readyzChecks(c.Health), storage: c.Storage, notes: c.Problems,
		cluster: c.ClusterProblems, waiting: c.Waiting, closed: c.Closed, observe: c.Observe, lg: c.Logger,
	})
}

// versionResponse is the body of /version. The fields are encoded in the order listed.
type versionResponse struct {
	Server  string `json:"etcdserver"`
	Cluster string `json:"etcdcluster"`
	Storage string `json:"storage"`
}

func (c *Config) version(w http.ResponseWriter, r *http.Request) {
	if rejectNonGET(w, r) {
		return
	}
	var a versionResponse
	a.Server, a.Cluster, a.Storage = c.Versions()
	if a.Cluster == "" {
		a.Cluster = "not_decided"
	}
	if a.Storage == "" {
		a.Storage = "unknown"
	}
	w.Header().Set(config.VersionHeader, config.KeelsonVersion)
	body, err := json.Marshal(a)
	if err != nil { // three strings always encode
		panic(err)
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) // fails only if the client has disconnected
}

// debugVars writes the variables, sorted by name.
func (c *Config) debugVars(w http.ResponseWriter, r *http.Request) {
	if rejectNonGET(w, r) {
		return
	}
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	vars := map[string]any{"memstats": mem}
	maps.Copy(vars, c.Vars())
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	sep := "{\n"
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		value, err := json.Marshal(vars[name])
		if err != nil {
			value = []byte("null")
		}
		fmt.Fprintf(w, "%s%q: %s", sep, name, value)
		sep = ",\n"
	}
	fmt.Fprint(w, "\n}\n")
}

// mutexProfileFraction makes the runtime record one in this many mutex contention events.
const mutexProfileFraction = 5

func installPprof(mux *http.ServeMux, vars func() map[string]any) {
	runtime.SetMutexProfileFraction(mutexProfileFraction)
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/cmdline", func(w http.ResponseWriter, _ *http.Request) {
		args, _ := vars()["cmdline"].([]string) // without passwords, unlike pprof.Cmdline
		fmt.Fprint(w, strings.Join(args, "\x00"))
	})
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	for _, name := range []string{"heap", "goroutine", "threadcreate", "block", "mutex"} {
		mux.Handle("/debug/pprof/"+name, pprof.Handler(name))
	}
}
