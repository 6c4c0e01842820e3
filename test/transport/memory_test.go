package transport

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// "bench memory" passes its flags of the same names to these.
var (
	memoryFull     = flag.Bool("memory.full", false, "run the full form of TestMemoryLimit")
	memorySeed     = flag.Uint64("memory.seed", 1, "seed that decides which loads are combined")
	memoryLoads    = flag.Int("memory.loads", 4, "number of hostile loads that run at the same time")
	memoryOnly     = flag.String("memory.only", "", "use only the loads whose name matches this regular expression")
	memoryControl  = flag.String("memory.control", "", "test this server binary instead, with GOMEMLIMIT as its limit")
	memoryProfiles = flag.String("memory.profiles", "", "directory for profiles of members that reach their limit")
)

// setup is the configuration of the members in a trial.
type setup struct {
	limit int64 // MiB
	auth  bool
}

var setups = []setup{{512, false}, {512, true}, {192, false}, {192, true}}

func (s setup) String() string { return fmt.Sprintf("%dMiB/auth-%s", s.limit, s.authText()) }

func (s setup) authText() string {
	if s.auth {
		return "on"
	}
	return "off"
}

// TestMemoryLimit checks the promise of --memory-limit: whatever its clients do, a member stays within the limit, and
// well-behaved clients are slowed down at worst. It runs random combinations of the noisy-neighbor loads, and then
// heavy but honest clients, which must see no error. A bystander puts, gets and renews a lease throughout.
//
// By default each short load is used once. With -memory.full, every load is used once in each setup.
func TestMemoryLimit(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("a member's anonymous memory is read from /proc, which only Linux has")
	}
	only, err := regexp.Compile(*memoryOnly)
	if err != nil {
		t.Fatal(err)
	}
	if *memoryLoads < 1 {
		t.Fatalf("-memory.loads is %d, want at least 1", *memoryLoads)
	}
	if *memoryFull || testing.Verbose() {
		fmt.Printf("Seed %d.\n\n", *memorySeed)
		fmt.Printf(rowFormat, "trial", "peak, MiB", "bystander's errors", "verdict", "loads")
	}
	for _, m := range mixes(only) {
		name := fmt.Sprintf("hostile/%v/%d", m.setup, m.number)
		t.Run(name, func(t *testing.T) { m.run(t).report(t) })
	}
	for _, s := range setups {
		for _, h := range honestLoads() {
			inShortForm := s == setup{limit: 192}
			if only.MatchString(h.name) && (*memoryFull || inShortForm) {
				t.Run(fmt.Sprintf("honest/%v/%s", s, h.id), func(t *testing.T) { h.against(t, s).report(t) })
			}
		}
	}
}

// mix is a combination of hostile loads that run at the same time.
type mix struct {
	setup
	number int // among the mixes with the same setup
	parts  []part
}

// part is one load in a mix.
type part struct {
	load
	delay     time.Duration // from the start of the mix
	anonymous bool          // the clients do not log in, although authentication is enabled
}

// mixes shuffles the loads whose names match, and deals them out to mixes.
func mixes(only *regexp.Regexp) []mix {
	random := rand.New(rand.NewPCG(*memorySeed, 0))
	deck := slices.DeleteFunc(loads(), func(l load) bool {
		// A restart or a lack of file descriptors would end the other loads.
		return l.restarts || l.files > 0 || !only.MatchString(l.name) || !l.short && !*memoryFull
	})
	shuffle := func() { random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] }) }
	shuffle()
	var all []mix
	for i, s := range setups {
		hand := deck[i*len(deck)/len(setups) : (i+1)*len(deck)/len(setups)]
		size := max(len(hand), 1)
		if *memoryFull {
			shuffle()
			hand, size = deck, *memoryLoads
		}
		hand = slices.DeleteFunc(slices.Clone(hand), func(l load) bool { return l.auth && !s.auth || l.minLimit > s.limit })
		number := 0
		for chunk := range slices.Chunk(hand, size) {
			number++
			m := mix{setup: s, number: number}
			for _, l := range chunk {
				delay := time.Duration(random.Int64N(int64(loadTime / 2)))
				m.parts = append(m.parts, part{load: l, delay: delay, anonymous: s.auth && random.IntN(3) == 0})
			}
			all = append(all, m)
		}
	}
	return all
}

// mixTime returns how long a mix runs at most. Many loads never finish, because the member makes them wait.
func mixTime() time.Duration {
	if *memoryFull {
		return 4 * loadTime
	}
	return 2 * loadTime
}

// run runs the mix against a new member. Errors of the hostile clients are expected, and are ignored.
func (m mix) run(t *testing.T) *trial {
	tr := newTrial(t, m.setup, 1)
	c := tr.crowd
	for _, p := range m.parts {
		name := p.name
		if p.anonymous {
			name += " (no user)"
		}
		tr.loads = append(tr.loads, name)
		if p.fill == nil {
			continue
		}
		if err := p.fill(c); err != nil {
			t.Fatalf("filling the member for %q: %v; it said:\n%s", p.name, err, c.member.said)
		}
	}
	tr.startBystander(t, c.member, slices.ContainsFunc(m.parts, func(p part) bool { return p.json }))
	ctx, cancel := context.WithTimeout(context.Background(), mixTime())
	defer cancel()
	parallel(len(m.parts), func(i int) {
		p, token := m.parts[i], tr.token
		if p.anonymous {
			token = ""
		}
		clients := c.fork(ctx, token)
		clients.sleep(p.delay)
		p.run(clients)
	})
	return tr
}

// trial is one row of the table: new members, a bystander, and the loads that they are exposed to.
type trial struct {
	setup
	members []*member
	crowd   *crowd // connected to the first member, as root if authentication is enabled
	token   string // of the user loadUser, if authentication is enabled
	loads   []string
	err     error // the first error of an honest client
}

// loadUser is the user, and the password, of the clients that generate the load. It has the root role.
const loadUser = "load"

func newTrial(t *testing.T, s setup, members int) *trial {
	config := memberConfig{engine: keelson, limit: s.limit}
	if *memoryControl != "" {
		config.engine, config.binary = etcd, *memoryControl
		config.env = []string{fmt.Sprintf("GOMEMLIMIT=%dMiB", s.limit)}
	}
	tr := &trial{setup: s, members: startCluster(t, config, members)}
	c, leave := newCrowd(t, tr.members[0])
	t.Cleanup(leave)
	tr.crowd = c
	if s.auth {
		err := cmp.Or(c.enableAuth("user", []byte("u/"), []byte("u0")), c.addUser(loadUser, "root"))
		if err == nil {
			tr.token, err = c.login(loadUser)
		}
		if err != nil {
			t.Fatalf("enabling authentication: %v", err)
		}
	}
	if *memoryProfiles != "" {
		for i, m := range tr.members {
			name := fmt.Sprintf("%s-m%d", strings.ReplaceAll(trialName(t), "/", "-"), i)
			go m.profileAtLimit(c.ctx, filepath.Join(*memoryProfiles, name))
		}
	}
	return tr
}

func trialName(t *testing.T) string {
	_, name, _ := strings.Cut(t.Name(), "/")
	return name
}

// startBystander starts the ordinary client. It has the same address as the loads, so without authentication the
// member can tell them apart only by their connections.
func (tr *trial) startBystander(t *testing.T, m *member, json bool) {
	tr.crowd.victim, _ = other{Address: m.Plain, Token: tr.crowd.token, JSON: json}.start(t)
}

const rowFormat = "%-32s %9v %19v  %-7s %s\n"

// report stops the bystander, checks the results and prints the trial's row.
func (tr *trial) report(t *testing.T) {
	bystander := tr.crowd.victim
	if err := bystander.finish(); err != nil {
		t.Errorf("%d of the bystander's %d calls failed, want none; the first: %v", bystander.errors, bystander.count, err)
	}
	if tr.err != nil {
		t.Errorf("an honest client failed: %v", tr.err)
	}
	var peak int64
	for _, m := range tr.members {
		peak = max(peak, m.anonymous.Load()>>20)
		if err := m.died(); err != nil {
			t.Errorf("a member has exited: %v; it said:\n%s", err, m.said)
		}
	}
	if peak >= tr.limit {
		t.Errorf("peak anonymous memory is %d MiB, want less than the limit of %d MiB", peak, tr.limit)
	}
	verdict, loads := "ok", strings.Join(tr.loads, " + ")
	if t.Failed() {
		verdict = "FAILED"
		t.Logf("seed %d; loads: %s", *memorySeed, loads)
	}
	if *memoryFull || testing.Verbose() {
		errors := fmt.Sprintf("%d of %d", bystander.errors, bystander.count)
		fmt.Printf(rowFormat, trialName(t), peak, errors, verdict, loads)
	}
}

// profileAtLimit waits until the member reaches its memory limit, and then saves its heap and goroutine profiles in
// files whose names start with the given path.
func (m *member) profileAtLimit(ctx context.Context, path string) {
	select {
	case <-m.overLimit:
	case <-ctx.Done():
		return
	}
	for _, kind := range []string{"heap", "goroutine"} {
		if err := download("http://"+m.Plain+"/debug/pprof/"+kind, path+"."+kind); err != nil {
			fmt.Fprintf(os.Stderr, "saving the %s profile: %v\n", kind, err)
		}
	}
}

func download(url, path string) error {
	resp, err := http.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	return os.WriteFile(path, body, 0o600)
}
