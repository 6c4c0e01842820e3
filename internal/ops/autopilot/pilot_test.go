package autopilot

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
)

// bench runs one real pilot in a synctest bubble. The other peers respond as a survey says.
type bench struct {
	*Pilot
	t   *testing.T
	own string // the URL that leads to the pilot

	lock     sync.Mutex
	peers    *survey
	onAsk    func()                      // is called with the lock held whenever a peer is asked
	handlers map[string]http.HandlerFunc // take the place of the peers at these URLs
	starts   []Start
	running  *fakeMember
}

// onBench runs a test. The pilot takes the place of the survey's own peer, and has data if that peer does.
func onBench(t *testing.T, name string, s *survey, test func(*bench)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			pass(epoch.Sub(clock.Real{}.Now()))
			b := &bench{t: t, own: s.self.URLs[0], peers: s}
			var ids atomic.Uint64
			noKeys := func(context.Context, datadir.Dirs) (*encryption.Keys, error) { return nil, nil }
			b.Pilot = New(Config{
				Name: s.self.Name, List: func() ([]string, error) { return s.list, nil }, MaxLearners: 1,
				Host: b, FS: memfs.NewMem(), Dirs: datadir.Of("/data", ""), Unlock: noKeys, NewKeys: noKeys,
				HTTP: b, Timeout: 2 * time.Second, NewID: func() uint64 { return 0x1000 + ids.Add(1) },
				Clock: clock.Real{}, Logger: zap.NewNop(),
			})
			if !s.self.Empty {
				writeMember(t, b.disk, "old")
				must(t, b.disk.save(b.cfg.Dirs.Member, record{Closed: s.self.Closed}))
			}
			test(b)
		})
	})
}

// fly starts the pilot, and lets it find itself in the list.
func (b *bench) fly() {
	b.Pilot = New(b.cfg) // The test may have changed the configuration.
	ctx, cancel := context.WithCancel(b.t.Context())
	done := make(chan error)
	go func() { done <- b.Run(ctx) }()
	b.t.Cleanup(func() {
		cancel()
		must(b.t, <-done)
	})
	pass(2 * time.Second)
}

func (b *bench) change(e edit) {
	b.lock.Lock()
	defer b.lock.Unlock()
	e(b.peers)
}

func (b *bench) Idle(context.Context) (func(), error) { return func() {}, nil }

func (b *bench) Start(ctx context.Context, s Start) (Member, error) {
	m := &fakeMember{info: b.peers.self.Info}
	if s.Plan != nil || m.info.Member == 0 {
		m.info = Info{Identity: Identity{Member: 77, Cluster: 77}, Leader: 77, Applied: 1}
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	b.starts, b.running = append(b.starts, s), m
	return m, ctx.Err()
}

func (b *bench) started() []Start {
	b.lock.Lock()
	defer b.lock.Unlock()
	return slices.Clone(b.starts)
}

func (b *bench) RoundTrip(req *http.Request) (*http.Response, error) {
	url, w := "http://"+req.URL.Host, httptest.NewRecorder()
	if h := b.handlers[url]; h != nil {
		h(w, req)
		return w.Result(), req.Context().Err()
	}
	if url == b.own {
		b.PeerHandler().ServeHTTP(w, req)
		return w.Result(), nil
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	if b.onAsk != nil {
		b.onAsk()
	}
	for _, r := range b.peers.responses {
		if r.url == url && r.status != nil {
			r.status.Token = cmp.Or(r.status.Token, b.token)
			writeJSON(w, http.StatusOK, r.status)
			return w.Result(), nil
		}
	}
	return nil, io.EOF
}

// wantStarts checks how often the member has been started.
func (b *bench) wantStarts(when string, want int) {
	b.t.Helper()
	if got := len(b.started()); got != want {
		b.t.Fatalf("%s, the member has started %d times, want %d; the pilot says %q", when, got, want, b.Waiting())
	}
}

func (b *bench) wantFiles(when, want string) {
	b.t.Helper()
	if got := whereIs(b.t, b.disk, "old"); got != want {
		b.t.Fatalf("%s, the files are %s, want %s; the pilot says %q", when, got, want, b.Waiting())
	}
}

// wantClosed checks that the cluster is closed, and would still be after a restart.
func (b *bench) wantClosed() {
	b.t.Helper()
	rec, err := b.disk.load()
	if b.IsOpen() || !rec.Closed {
		b.t.Errorf("IsOpen = %v and the record is %+v, %v; want a closed cluster", b.IsOpen(), rec, err)
	}
}

// send sends a command, and returns the status code and the body as one text.
func (b *bench) send(urlPath, body string, prepare ...func(*http.Request)) string {
	req := httptest.NewRequestWithContext(b.t.Context(), http.MethodPost, urlPath, strings.NewReader(body))
	for _, f := range prepare {
		f(req)
	}
	w := httptest.NewRecorder()
	b.CommandHandler(func(*http.Request) string { return "" }).ServeHTTP(w, req)
	synctest.Wait()
	return fmt.Sprintf("%d %s", w.Code, w.Body)
}

func restarted(st *status) { st.Run += 1000 }
func founding(st *status)  { st.Founding = true }

func TestPilotBootstraps(t *testing.T) {
	onBench(t, "on the first peer", surveyOf("eee"), func(b *bench) {
		b.cfg.Policy.BootstrapAlways = true
		b.fly()
		pass(5 * time.Second)
		b.change(on("c", restarted))
		pass(9 * time.Second)
		b.wantStarts("nine seconds after a peer has restarted", 0)
		pass(time.Minute)
		b.wantStarts("after a minute", 1)
		b.wantClosed()
	})
	onBench(t, "on no other", edited("eee", func(s *survey) { s.self = s.peer('b') }), func(b *bench) {
		b.cfg.Policy.BootstrapAlways = true
		b.fly()
		pass(time.Minute)
		b.wantStarts("after a minute", 0)
	})
}

// TestPilotLooksAgain changes the peers after the pilot has published its intention to found a cluster.
func TestPilotLooksAgain(t *testing.T) {
	for name, e := range map[string]edit{
		"a rival":           on("c", founding),
		"a restart":         on("c", restarted),
		"another list":      on("c", otherList),
		"a returning disk":  func(s *survey) { s.responses[2] = surveyOf("eed").responses[2] },
		"a peer falls away": func(s *survey) { s.responses[2].status = nil },
	} {
		onBench(t, name, surveyOf("eee"), func(b *bench) {
			once := sync.OnceFunc(func() { e(b.peers) })
			b.onAsk = func() {
				if b.self().Founding {
					once()
				}
			}
			b.fly()
			wantText(b.t, "init", b.send(control.InitPath, "{}"), "200 ")
			pass(2 * pickupTime)
			b.wantStarts("after the command", 0)
			if b.self().Failure.Text == "" {
				b.t.Error("the pilot reports no failure, want the reason why the order has lapsed")
			}
		})
	}
}

func TestOrderSurvivesLostResponses(t *testing.T) {
	onBench(t, "a peer is silent for a moment", surveyOf("eee"), func(b *bench) {
		peer, asked := b.peers.responses[2].status, 0
		b.onAsk = func() {
			if b.self().Founding {
				asked++
			}
			b.peers.responses[2].status = peer
			if asked > 0 && asked < 6 {
				b.peers.responses[2].status = nil
			}
		}
		b.fly()
		wantText(b.t, "init", b.send(control.InitPath, "{}"), "200 ")
		pass(pickupTime)
		b.wantStarts("after the peer has responded again", 1)
	})
}

func TestPilotJoins(t *testing.T) {
	onBench(t, "a closed cluster", edited("nLf", on("bc", closed)), func(b *bench) {
		b.fly()
		pass(time.Minute)
		b.wantStarts("before the leader has added it", 0)
		self := b.self()
		if self.Wants != 1 {
			b.t.Errorf("the peer wants to join cluster %s, want 1", self.Wants)
		}
		b.change(on("b", func(st *status) { st.Members = append(st.Members, membership.Member{ID: self.Run}) }))
		pass(2 * time.Second)
		b.wantStarts("after the leader has added it", 1)
		if plan := b.started()[0].Plan; plan.MemberID != self.Run || !plan.Joining {
			b.t.Errorf("the plan is %+v, want one to join as member %s", plan, self.Run)
		}
		b.wantClosed()
	})
	onBench(t, "not unless listed", edited("Lff|n", func(s *survey) { s.self = s.peer('d') }), func(b *bench) {
		b.fly()
		if self := b.self(); self.Wants != 0 {
			b.t.Errorf("an unlisted peer wants to join cluster %s, want none", self.Wants)
		}
	})
}

// TestPilotVets checks that a member admits no client between its start and the end of the first survey.
func TestPilotVets(t *testing.T) {
	// watch returns a flag that is set if clients are admitted during the first survey after the given start.
	watch := func(b *bench, start int) *atomic.Bool {
		var open atomic.Bool
		look := sync.OnceFunc(func() { open.Store(b.IsOpen()) })
		b.onAsk = func() {
			if len(b.starts) == start {
				look()
			}
		}
		return &open
	}
	onBench(t, "a replaced member", edited("LfX", on("c", successor, pair)), func(b *bench) {
		open := watch(b, 1)
		b.fly()
		b.wantStarts("after the first survey", 1)
		if open.Load() || b.IsOpen() {
			b.t.Errorf("IsOpen = %v during the first survey and %v after it, want false", open.Load(), b.IsOpen())
		}
	})
	onBench(t, "a member that starts again", surveyOf("fLf"), func(b *bench) {
		open := watch(b, 2)
		b.fly()
		b.change(on("c", func(st *status) { st.Member, st.LastIndex = 1, 7 }))
		pass(2 * time.Second)
		b.change(on("c", func(st *status) { st.Member = 3 }))
		pass(3 * time.Second)
		b.wantStarts("after its twin has gone", 2)
		if open.Load() || !b.IsOpen() {
			b.t.Errorf("IsOpen = %v during the first survey and %v after it, want false and true",
				open.Load(), b.IsOpen())
		}
	})
}

func TestPilotLeaves(t *testing.T) {
	onBench(t, "after its removal", edited("dLf", on("b", askerRemoved)), func(b *bench) {
		b.fly()
		run := b.self().Run
		pass(7 * time.Second)
		b.change(on("b", func(st *status) { st.AskerRemoved = false }))
		pass(2 * time.Second)
		b.change(on("b", askerRemoved))
		pass(9 * time.Second)
		b.wantFiles("after nine seconds", "in place")
		b.lock.Lock()
		b.onAsk = func() { b.peers.peer('b').AskerRemoved = !b.self().Empty }
		b.lock.Unlock()
		pass(5 * time.Second)
		b.wantFiles("after fourteen seconds", "aside")
		if self := b.self(); !self.Empty || self.Run == run || !b.running.stopped {
			b.t.Errorf("the status is %+v, want a stopped member and an empty peer with a new run ID", self)
		}
	})
	onBench(t, "not before it has applied its log", edited("dee", on("a", func(st *status) { st.Applied = 0 })),
		func(b *bench) {
			b.fly()
			pass(time.Minute)
			b.wantFiles("after a minute", "in place")
		})
	onBench(t, "not after too much damage", surveyOf("dLf"), func(b *bench) {
		for i := range maxDamagedPerDay {
			name := fmt.Sprintf("%s%s-%d", datadir.ReplacedPrefix, epoch.Format(stampLayout), i)
			must(b.t, b.disk.makeDir(path.Join("/data", name)))
		}
		b.halt = &Halt{Kind: DamagedLog, Err: errors.New("damaged")}
		for range 3 {
			b.timers.begin(b.cfg.Clock.Now())
			b.leaveIfDue(b.peers)
			pass(settleTime)
		}
		b.wantFiles("after the third damage within a day", "in place")
	})
}

func TestPilotWaitsForItsDisk(t *testing.T) {
	for _, op := range []memfs.Op{memfs.OpList, memfs.OpOpen} {
		onBench(t, op.String(), surveyOf("e"), func(b *bench) {
			faulty := memfs.NewFaulty(b.cfg.FS)
			faulty.Inject(memfs.Rule{Op: op, Err: errors.New("I/O error")})
			b.cfg.FS, b.cfg.Policy.BootstrapAlways = faulty, true
			b.fly()
			pass(time.Minute)
			b.wantStarts("after a minute", 0)
			wantText(b.t, "Waiting", b.Waiting(), "I/O error")
			if b.self().Empty {
				b.t.Error("the peer says that it is empty, although it cannot read its disk")
			}
		})
	}
}

func TestReadList(t *testing.T) {
	onBench(t, "a file that changes", surveyOf("eee"), func(b *bench) {
		for i, c := range []struct{ read, published int }{{3, 3}, {1, 3}, {5, 3}, {5, 5}, {0, 0}, {1, 5}} {
			b.cfg.List = func() ([]string, error) {
				if c.read == 0 {
					return nil, errors.New("no such file")
				}
				return urlsOf(c.read), nil
			}
			b.readList()
			if got := len(b.self().List); got != c.published {
				b.t.Errorf("after reading %d, with %d peers, the status lists %d peers, want %d", i, c.read, got, c.published)
			}
		}
	})
}

func TestPilotRestores(t *testing.T) {
	const fromBackup = `{"from_backup":"latest"}`
	onBench(t, "once the backups are quiet", surveyOf("eee"), func(b *bench) {
		b.cfg.Store, _ = newBackups(b.t)
		b.fly()
		wantText(b.t, "init", b.send(control.InitPath, fromBackup), "200 ")
		wantText(b.t, "a second init", b.send(control.InitPath, fromBackup), "already creating")
		pass(aliveTime - 2*backupPause)
		b.wantStarts("before a heartbeat was due", 0)
		pass(4 * backupPause)
		b.wantStarts("after a heartbeat was due", 1)
		b.wantClosed()

		// The restored files serve as a survivor whose log has changed since the plan was made.
		var report lostquorum.Report
		must(b.t, b.withSurvivor(b.t.Context(), func(s *lostquorum.Survivor) error {
			report = s.Report
			return nil
		}))
		o := &order{action: Recover, request: request{Term: report.Term, Index: report.Index - 1}}
		wantText(b.t, "a recovery from changed data", fmt.Sprint(b.build(b.t.Context(), o, bootstrap.Plan{})), "has changed")
	})
	onBench(t, "not while their cluster runs", surveyOf("eee"), func(b *bench) {
		store, heartbeat := newBackups(b.t)
		b.cfg.Store = store
		b.fly()
		wantText(b.t, "init", b.send(control.InitPath, fromBackup), "200 ")
		pass(time.Minute)
		heartbeat()
		pass(2 * aliveTime)
		b.wantStarts("after a heartbeat", 0)
		wantText(b.t, "the failure", b.self().Failure.Text, "still writes")
	})
	onBench(t, "not if a disk returns during the build", surveyOf("eee"), func(b *bench) {
		b.cfg.Store, _ = newBackups(b.t)
		b.cfg.NewKeys = func(context.Context, datadir.Dirs) (*encryption.Keys, error) {
			b.change(func(s *survey) { s.responses[2] = surveyOf("eed").responses[2] })
			return nil, nil
		}
		b.fly()
		wantText(b.t, "init", b.send(control.InitPath, fromBackup), "200 ")
		pass(2 * aliveTime)
		b.wantStarts("after the build", 0)
		wantText(b.t, "the failure", b.self().Failure.Text, "its data has changed")
	})
}

func TestPickUpOrder(t *testing.T) {
	const cluster = base.ClusterID(9)
	for _, c := range []struct {
		name string
		edit edit
		want bool
	}{
		{"an order for this peer", func(*survey) {}, true},
		{"an order for another", on("b", func(st *status) { st.Order.Founder++ }), false},
		{"a peer has restarted since", on("c", restarted), false},
		{"an order that has failed", on("a", func(st *status) { st.Failure.Order = cluster }), false},
	} {
		onBench(t, c.name, surveyOf("dee"), func(b *bench) {
			s := b.peers
			s.peer('b').Order = &request{Cluster: cluster, Basis: s.basis(), Founder: s.self.Run}
			c.edit(s)
			b.pickUpOrder(s)
			if got := b.order != nil; got != c.want {
				b.t.Errorf("the order was taken over: %v, want %v", got, c.want)
			}
		})
	}
}

func TestCommands(t *testing.T) {
	for _, c := range []struct {
		name, picture, path, body, want string
		backups, outage                 bool
	}{
		{name: "init", picture: "eee", path: control.InitPath, body: "{}", want: "200 "},
		{name: "a silent peer", picture: "ee.", path: control.InitPath, body: "{}", want: "It may have the data"},
		{name: "a survivor", picture: "eed", path: control.InitPath, body: "{}", want: "cluster recover"},
		{name: "a leader", picture: "eLf", path: control.InitPath, body: "{}", want: "not-needed"},
		{name: "an unknown option", picture: "eee", path: control.InitPath, body: `{"from":"x"}`, want: "400 "},
		{name: "backups", picture: "eee", path: control.InitPath, body: "{}", backups: true, want: "holds backups"},
		{
			name: "an outage", picture: "eee", path: control.InitPath, body: "{}",
			backups: true, outage: true, want: "no route",
		},
		{name: "no repository", picture: "eee", path: control.InitPath, body: `{"from_backup":"latest"}`, want: "409 "},
		{name: "a snapshot over data", picture: "eed", path: control.SnapshotPath, body: "x", want: "cluster recover"},
		{
			name: "a snapshot in an outage", picture: "eee", path: control.SnapshotPath, body: "x",
			backups: true, outage: true, want: "no route",
		},
		{name: "no snapshot", picture: "eee", path: control.SnapshotPath, body: "x", want: "cannot be used"},
		{name: "nothing to recover", picture: "eee", path: control.RecoverPath, body: "{}", want: "no disk"},
		{name: "recover without a peer", picture: "ed.", path: control.RecoverPath, body: "{}", want: "gone for good"},
		{name: "hidden voters", picture: "ede|..", path: control.RecoverPath, body: "{}", want: "there will be two"},
	} {
		onBench(t, c.name, surveyOf(c.picture), func(b *bench) {
			if c.backups {
				store, _ := newBackups(b.t)
				store.fails.Store(c.outage)
				b.cfg.Store = store
			}
			b.fly()
			wantText(b.t, "the response", b.send(c.path, c.body), c.want)
		})
	}
}

func TestRecoverNeedsConfirmation(t *testing.T) {
	onBench(t, "a survivor on another peer", surveyOf("ede"), func(b *bench) {
		b.fly()
		confirmation := func() string {
			var plan control.Plan
			must(b.t, json.Unmarshal([]byte(strings.TrimPrefix(b.send(control.RecoverPath, "{}"), "200 ")), &plan))
			return fmt.Sprintf(`{"confirm":%q}`, plan.Token)
		}
		outdated := confirmation()
		b.change(on("c", restarted))
		wantText(b.t, "an outdated token", b.send(control.RecoverPath, outdated), "out of date")
		current := confirmation()
		if o := b.self().Order; o != nil {
			b.t.Fatalf("the order %+v is published without a confirmation, want none", o)
		}
		wantText(b.t, "the current token", b.send(control.RecoverPath, current), `"accepted"`)
		if o := b.self().Order; o == nil || o.Founder != 102 {
			b.t.Errorf("the order is %+v, want one for the survivor", o)
		}
		pass(pickupTime + 2*time.Second)
		wantText(b.t, "an order that nobody takes over", b.self().Failure.Text, "has not begun")
	})
}

func TestAuthorization(t *testing.T) {
	hasUsers := func(st *status) { st.Auth = true }
	password := func(text string) func(*http.Request) {
		return func(r *http.Request) { r.SetBasicAuth("root", text) }
	}
	anonymous := func(*http.Request) {}
	for _, c := range []struct {
		name, picture string
		edit          edit
		hasFile       bool
		prepare       func(*http.Request)
		want          string
	}{
		{"no authentication", "eee", nil, false, anonymous, "200 "},
		{"GET", "eee", nil, false, func(r *http.Request) { r.Method = http.MethodGet }, "400 "},
		{"a web page", "eee", nil, false, func(r *http.Request) { r.Header.Set("Origin", "null") }, "400 "},
		{"a file and no password", "eee", nil, true, anonymous, "401 "},
		{"a file and a wrong password", "eee", nil, true, password("wrong"), "401 "},
		{"a file and its password", "eee", nil, true, password("filed"), "200 "},
		{"users and no password", "dee", on("a", hasUsers), false, anonymous, "401 "},
		{"users and a wrong password", "dee", on("a", hasUsers), false, password("wrong"), "401 "},
		{"users and their password", "dee", on("a", hasUsers), false, password("stored"), "200 "},
		{"disabled users and a file", "dee", nil, true, password("stored"), "401 "},
		{"users on another peer", "ede", on("b", hasUsers), false, password("stored"), "send the command to b"},
	} {
		onBench(t, c.name, edited(c.picture, c.edit), func(b *bench) {
			if c.hasFile {
				b.cfg.IsRoot = func(c control.Credentials) bool { return c.Password == "filed" }
			}
			b.fly()
			wantText(b.t, "status", b.send(control.StatusPath, "", c.prepare), c.want)
			if c.want == "200 " {
				return
			}
			for _, urlPath := range []string{control.InitPath, control.SnapshotPath, control.RecoverPath} {
				wantText(b.t, urlPath, b.send(urlPath, "{}", c.prepare), c.want)
			}
		})
	}
}

// TestHostileResponses checks that nothing but a valid response counts as an empty peer.
func TestHostileResponses(t *testing.T) {
	const empty = `{"run":103,"token":"TOKEN","empty":true,"address":"http://c:2380",` +
		`"list":["http://a:2380","http://b:2380","http://c:2380"]}`
	for _, c := range []struct {
		name string
		code int
		body string
		want control.State
	}{
		{"valid", 200, empty, control.Waiting},
		{"etcd", 404, empty, control.Unmanaged},
		{"an error", 500, empty, control.Foreign},
		{"a redirect", 307, empty, control.Foreign},
		{"no body", 200, "", control.Foreign},
		{"null", 200, "null", control.Foreign},
		{"a web page", 200, "<html>", control.Foreign},
		{"cut short", 200, empty[:len(empty)-1], control.Foreign},
		{"a wrong type", 200, strings.Replace(empty, `{`, `{"members":7,`, 1), control.Foreign},
		{"too long", 200, strings.Repeat(" ", maxStatusBytes) + empty, control.Foreign},
		{"no run ID", 200, strings.Replace(empty, "103", "0", 1), control.Foreign},
		{"another token", 200, strings.Replace(empty, "TOKEN", "other", 1), control.Foreign},
		{"another peer", 200, strings.Replace(empty, `"address":"http://c`, `"address":"http://b`, 1), control.Foreign},
		{"too late", 0, "", control.Silent},
	} {
		onBench(t, c.name, surveyOf("eee"), func(b *bench) {
			b.handlers = map[string]http.HandlerFunc{urlOf(2): func(w http.ResponseWriter, r *http.Request) {
				if c.code == 0 {
					<-r.Context().Done()
					return
				}
				w.WriteHeader(c.code)
				fmt.Fprint(w, strings.Replace(c.body, "TOKEN", b.token, 1))
			}}
			b.fly()
			s := b.survey(b.t.Context())
			got, err := cmp.Or(s.responses[2].state, control.Waiting), s.checkAllEmpty()
			if got != c.want || (err == nil) != (c.name == "valid") {
				b.t.Errorf("the peer is %s and checkAllEmpty = %v, want %s", got, err, c.want)
			}
		})
	}
}

// TestInconsistentStatuses checks that the pilot survives well-formed responses that make no sense.
func TestInconsistentStatuses(t *testing.T) {
	for name, change := range map[string]func(*status){
		"a report on another member": func(st *status) { st.Report.Member = "ff" },
		"an empty report":            func(st *status) { st.Report = &lostquorum.Report{} },
		"members without URLs":       func(st *status) { st.Leader, st.Members = 9, make([]membership.Member, 3) },
		"a leader without members":   func(st *status) { st.Leader, st.Members = st.Member, nil },
		"invalid URLs":               func(st *status) { st.Members[0].PeerURLs = []string{"", ":", "http://\x00"} },
		"very many URLs":             func(st *status) { st.Members[0].PeerURLs = urlsOf(500) },
	} {
		onBench(t, name, edited("ede", on("b", change)), func(b *bench) {
			b.cfg.Policy.RecoverAfter = time.Second
			b.fly()
			pass(3 * time.Second)
			wantText(b.t, "status", b.send(control.StatusPath, ""), "200 ")
			b.wantStarts("in the end", 0)
			if got := len(b.survey(b.t.Context()).responses); got > 3+maxListed {
				b.t.Errorf("a survey asks %d URLs, want at most %d", got, 3+maxListed)
			}
		})
	}
}

func TestPeerHandler(t *testing.T) {
	onBench(t, "a member", surveyOf("fLf"), func(b *bench) {
		b.fly()
		for query, want := range map[string]bool{"?member=dead": true, "?member=2": false, "?member=x": false, "": false} {
			w := httptest.NewRecorder()
			b.PeerHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, PeerPath+query, nil))
			var st status
			must(b.t, json.Unmarshal(w.Body.Bytes(), &st))
			if st.AskerRemoved != want || st.Member != 1 || st.Empty {
				b.t.Errorf("the response to %q is %+v, want member 1 and AskerRemoved = %v", query, st, want)
			}
		}
	})
}
