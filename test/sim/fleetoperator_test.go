package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
)

const (
	// advicePause is how long the operator lets the peers give the same advice before following it.
	advicePause = 15 * time.Second
	// settleLimit is how long a fleet may take to become whole. It allows for a few recoveries in a row.
	settleLimit = 12 * time.Minute
)

// send sends a command of `etcdctl cluster` to the machine. The request is a value for JSON, or the bytes of a file.
func (m *machine) send(path string, request, response any) *control.Error {
	d := m.running()
	if d == nil || d.port.Load() == nil || m.c.net.isFrozen(d.at) {
		return &control.Error{Kind: control.NotYet, Message: m.name + " is down"}
	}
	body, isFile := request.([]byte)
	if !isFile {
		body, _ = json.Marshal(request) // The requests are plain structs.
	}
	ctx, cancel := context.WithTimeout(m.f.life, patience)
	defer cancel()
	w := httptest.NewRecorder()
	d.pilot.Commands().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, path, bytes.NewReader(body)))
	var failure *control.Error
	if w.Code != http.StatusOK {
		response = &failure
	}
	if err := json.Unmarshal(w.Body.Bytes(), response); err != nil {
		m.f.problem("%s responds to %s with %q: %v", m.name, path, w.Body, err)
	}
	return failure
}

// status returns autopilot's view of the peers. It is empty if the machine is down.
func (m *machine) status() (st control.Status) {
	_ = m.send(control.StatusPath, nil, &st)
	return st
}

// self returns what the machine says about itself.
func (m *machine) self() control.Peer {
	for _, p := range m.status().Peers {
		if p.URL == m.url() {
			return p
		}
	}
	return control.Peer{}
}

// initCluster runs `etcdctl cluster init`. An empty restore point asks for an empty cluster.
func (m *machine) initCluster(point string) *control.Error {
	var accepted control.Accepted
	err := m.send(control.InitPath, control.Init{FromBackup: point, Identity: m.f.restoreKey}, &accepted)
	return m.noteCommand(fmt.Sprintf("init %q", point), &accepted, err)
}

// initFromSnapshot runs `etcdctl cluster init --from-snapshot`.
func (m *machine) initFromSnapshot(file []byte) *control.Error {
	var accepted control.Accepted
	err := m.send(control.SnapshotPath, file, &accepted)
	return m.noteCommand("init from a snapshot", &accepted, err)
}

// recoverCluster runs `etcdctl cluster recover`, and confirms the plan.
func (m *machine) recoverCluster() *control.Error {
	var plan control.Plan
	err := m.send(control.RecoverPath, control.Recover{Identity: m.f.restoreKey}, &plan)
	if err == nil {
		err = m.send(control.RecoverPath, control.Recover{Identity: m.f.restoreKey, Confirm: plan.Token}, &plan)
	}
	return m.noteCommand("recover", plan.Accepted, err)
}

func (m *machine) noteCommand(name string, accepted *control.Accepted, err *control.Error) *control.Error {
	if err != nil {
		m.c.journal.note("%s does not accept %s: %s: %v", m.name, name, err.Kind, err)
		return err
	}
	m.c.journal.note("%s accepts %s: %+v", m.name, name, *accepted)
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	m.f.commanded[accepted.Cluster] = true
	return nil
}

// isWhole reports whether the listed machines are the only members of one cluster, and all serve clients.
func (f *fleet) isWhole() bool {
	for _, m := range f.listed {
		l := m.admitting()
		if l == nil || len(l.Server.Machine().Members.All()) != len(f.listed) {
			return false
		}
		for _, other := range f.listed {
			o := other.member()
			if o == nil {
				return false
			}
			registered, ok := l.Server.Machine().Members.Get(o.ID())
			if !ok || registered.IsLearner || !slices.Equal(registered.PeerURLs, []string{other.url()}) {
				return false
			}
		}
	}
	return f.listed[0].status().Healthy
}

// becomesWhole waits until the fleet is whole, and then checks its data. It reports whether that happened in time.
func (f *fleet) becomesWhole(within time.Duration) bool {
	for end := f.now() + within; !f.isWhole(); f.wait(observePause) {
		if f.now() >= end || f.hasProblems() {
			return false
		}
	}
	f.c.journal.note("the cluster is whole")
	for _, m := range f.all() {
		if !slices.Contains(f.listed, m) {
			f.retire(m)
		}
	}
	f.mu.Lock()
	f.relisted, f.unproven, f.minSize, f.committers = false, false, len(f.listed), nil
	f.mu.Unlock()
	for _, m := range f.listed {
		if l := m.member(); l != nil {
			f.checkWrites(l)
		}
	}
	return true
}

// settle ends all faults, and follows the advice of the waiting peers until the fleet is whole.
func (f *fleet) settle() {
	f.calm()
	var reasons []string
	for end := f.now() + settleLimit; !f.becomesWhole(advicePause) && !f.hasProblems(); {
		earlier := reasons
		reasons = f.reasons()
		if f.now() >= end {
			f.problem("the cluster is not whole %v after the faults have ended:\n\t%s\n\t%s",
				settleLimit, f.listed[0].status().Summary, strings.Join(reasons, "\n\t"))
			return
		}
		for _, i := range f.rng.Perm(len(earlier)) {
			if earlier[i] == reasons[i] && f.follow(f.listed[i], reasons[i]) {
				reasons = nil
				break
			}
		}
		f.powerOn(f.listed...)
	}
}

// reasons returns the reason that each listed machine gives for its state.
func (f *fleet) reasons() (reasons []string) {
	for _, m := range f.listed {
		p := m.self()
		if p.State == control.Waiting && p.Reason == "" {
			f.problem("%s waits without giving a reason", m.name)
		}
		reasons = append(reasons, p.Reason)
	}
	return reasons
}

var (
	// A peer that cannot use its files names the directory to move, and other peers quote it.
	moveAdvice = regexp.MustCompile(`move (\S+) away`)
	quotedPeer = regexp.MustCompile(`(m\d+) \(\S+\) has files that it cannot use`)
)

// follow does what a reason tells the operator to do, and nothing more. It reports whether there was such advice.
func (f *fleet) follow(m *machine, reason string) bool {
	says := func(text string) bool { return strings.Contains(reason, text) }
	switch dirs := moveAdvice.FindStringSubmatch(reason); {
	case says("a recovery begins by itself") && f.rng.IntN(8) > 0:
		return false
	case says("the cluster may be running elsewhere") && f.rng.IntN(4) == 0:
		f.listLeader()
	case says("etcdctl cluster init --from-backup POINT"):
		return m.initCluster(f.newestGeneration().String()) == nil
	case says("etcdctl cluster init --from-backup"):
		return m.initCluster("latest") == nil
	case says("etcdctl cluster init"):
		return m.initCluster("") == nil
	case says("etcdctl cluster recover"):
		err := m.recoverCluster()
		if err == nil || !strings.Contains(err.Message, "move their data directories away") {
			return err == nil
		}
		f.wipe(f.listed...)
	case says("is not wanted"), says("stop the members of one of them"):
		f.keepOneCluster()
	case says("add it to the list, or stop it"), says("so correct that list"):
		f.listLeader()
		for _, other := range f.all() {
			if !slices.Contains(f.listed, other) {
				f.retire(other)
			}
		}
	case says("so that each list keeps a voter"):
		f.listLeader()
	case dirs != nil && !quotedPeer.MatchString(reason):
		f.removeDir(m, dirs[1])
	default:
		return false
	}
	return true
}

// listLeader puts an unlisted leader back on the list, in place of the last machine.
func (f *fleet) listLeader() {
	for _, m := range f.all() {
		if m.self().Role == "leader" && !slices.Contains(f.listed, m) {
			f.relist(append(slices.Clone(f.listed[:len(f.listed)-1]), m))
			f.tell(f.all()...)
			return
		}
	}
}

// newestGeneration returns the last generation that has both acknowledged a write and made a backup.
func (f *fleet) newestGeneration() base.GenerationID {
	c := f.catalog()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, a := range slices.Backward(f.acks) {
		if g := c.Find(a.generation); g != nil && len(g.Bases)+len(g.Problems) > 0 {
			return g.ID
		}
	}
	return 0
}

// keepOneCluster empties the disks of all clusters but one. It prefers a cluster that serves clients, and then one
// that has done so.
func (f *fleet) keepOneCluster() {
	var wanted base.ClusterID
	best := 0
	for _, m := range f.listed {
		rank, id := 1, clusterOfLog(m.disk, m.dirs().WAL)
		f.mu.Lock()
		if facts := f.clusters[id]; facts != nil && facts.opened {
			rank = 2
		}
		f.mu.Unlock()
		if l := m.admitting(); l != nil && l.Server.HasLeader() {
			rank = 3
		}
		if id != 0 && rank > best {
			wanted, best = id, rank
		}
	}
	for _, m := range f.all() {
		if id := clusterOfLog(m.disk, m.dirs().WAL); id != 0 && id != wanted {
			f.wipe(m)
		}
	}
}
