package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/config"
)

// overview is the state of the cluster, which every page polls every two seconds. Times are Unix
// milliseconds, or 0 if unknown.
type overview struct {
	Name     string         `json:"name"`
	Now      int64          `json:"now"`
	Revision int64          `json:"revision"`
	Members  []*member      `json:"members"`
	Problems []problem      `json:"problems"` // the worst first
	Events   []clusterEvent `json:"events"`   // the newest first

	leader *member            // nil if there is no leader
	events []*keelsonv1.Event // from the longest-running member, oldest first
}

type member struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	URL      string `json:"url"`
	Address  string `json:"address"`
	Learner  bool   `json:"learner"`
	Leader   bool   `json:"leader"`
	Asked    bool   `json:"asked"` // the console reads keys from this member
	Responds bool   `json:"answers"`
	Since    int64  `json:"since"` // when the member stopped responding
	Behind   uint64 `json:"behind"`
	// figures holds the last known values if the member is not responding. It is zero if no values are known.
	// That can happen with etcd, which shows its status only to root and does not serve it on the peer port.
	figures

	started  bool
	failure  string         // why the member is not responding
	reported []base.Problem // the problems that the member reports about itself
	errors   []string       // the Errors field of its Status response
	events   []*keelsonv1.Event
}

type figures struct {
	Seen    int64   `json:"seen"`
	Keelson bool    `json:"keelson"`
	Version string  `json:"version"`
	Started int64   `json:"started"`
	Term    uint64  `json:"term"`
	Disk    int64   `json:"disk"`
	InUse   int64   `json:"in_use"`
	Quota   int64   `json:"quota"` // 0 if there is no quota or it is unknown
	Sync    float32 `json:"sync"`  // the median of the last minute's p99 values, in seconds

	leader, applied uint64
	revision        int64
}

// lastKnown remembers each member's latest data, to show while the member is not responding.
type lastKnown struct {
	mu      sync.Mutex
	members map[string]*knownMember
}

type knownMember struct {
	figures figures
	series  map[int64]*keelsonv1.SeriesResponse // by step
}

func (k *lastKnown) update(id string, f func(*knownMember)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.members == nil {
		k.members = map[string]*knownMember{}
	}
	if k.members[id] == nil {
		k.members[id] = &knownMember{series: map[int64]*keelsonv1.SeriesResponse{}}
	}
	f(k.members[id])
}

func (k *lastKnown) forgetRemoved(o *overview) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.members, func(id string, _ *knownMember) bool {
		return !slices.ContainsFunc(o.Members, func(m *member) bool { return m.ID == id })
	})
}

func (c *Console) overview(ctx context.Context, x *call, _ none) (any, error) {
	list, err := x.Cluster.Members(ctx)
	if err != nil {
		return nil, err
	}
	o := &overview{
		Name: cmp.Or(c.cfg.Name, fmt.Sprintf("Cluster %.6s", hexID(list.Header.GetClusterId()))),
		Now:  x.now().UnixMilli(),
	}
	for _, a := range askEach(ctx, x, list.Members, x.askMember) {
		m := a.Response
		m.Asked = m.ID == hexID(list.Header.GetMemberId())
		c.known.update(m.ID, func(k *knownMember) {
			if m.Responds {
				k.figures = m.figures
			}
			m.figures = k.figures
		})
		o.Members = append(o.Members, m)
	}
	c.known.forgetRemoved(o)
	o.conclude()
	return o, nil
}

// askMember returns the state of a member. A failure to respond is part of that state, not an error.
func (x *call) askMember(ctx context.Context, of *pb.Member, conn grpc.ClientConnInterface) (*member, error) {
	m := &member{ID: hexID(of.ID), Name: nameOf(of), Learner: of.IsLearner, started: len(of.ClientURLs) > 0}
	if urls := slices.Concat(of.ClientURLs, of.PeerURLs); len(urls) > 0 {
		if u, err := url.Parse(urls[0]); err == nil {
			m.URL, m.Address = u.String(), u.Hostname()
		}
	}
	var trailer metadata.MD
	s, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}, grpc.Trailer(&trailer))
	if err != nil {
		m.Responds, m.failure = isDenied(err) || status.Code(err) == codes.Unimplemented, status.Convert(err).Message()
		return m, nil
	}
	if s.Header.GetMemberId() != of.ID {
		m.failure = "a different member is listening at " + m.URL
		return m, nil
	}
	m.Responds, m.errors, m.reported = true, s.Errors, problemsIn(trailer)
	m.figures = figures{
		Seen:     x.now().UnixMilli(),
		Version:  s.Version,
		Term:     s.RaftTerm,
		Disk:     s.DbSize,
		InUse:    s.DbSizeInUse,
		Quota:    max(s.DbSizeQuota, 0),
		leader:   s.Leader,
		applied:  s.RaftAppliedIndex,
		revision: s.Header.GetRevision(),
	}
	if version := trailer.Get(config.VersionHeader); len(version) > 0 {
		// If the member keeps no time series, it reports no events and no start time either.
		request := &keelsonv1.SeriesRequest{Names: []string{"sync_p99"}, FromUnixMs: x.now().Add(-time.Minute).UnixMilli()}
		recent, _ := keelsonv1.NewOperationsClient(conn).Series(ctx, request)
		m.Keelson, m.Version, m.Started, m.events = true, version[0], recent.GetStartedUnixMs(), recent.GetEvents()
		for _, s := range recent.GetSeries() {
			if values := slices.DeleteFunc(s.Values, isNaN); len(values) > 0 {
				slices.Sort(values)
				m.Sync = values[(len(values)-1)/2]
			}
		}
	}
	return m, nil
}

// problemsIn returns the problems that a member listed in the trailers of its Status response.
func problemsIn(trailer metadata.MD) (all []base.Problem) {
	kinds := trailer.Get(config.ProblemKindTrailer)
	for i, text := range trailer.Get(config.ProblemTrailer) {
		p := base.Problem{Text: text}
		if i < len(kinds) {
			p.Kind = base.ProblemKind(kinds[i])
		}
		all = append(all, p)
	}
	return all
}
func isNaN(v float32) bool { return math.IsNaN(float64(v)) }

// conclude derives the leader, each member's lag, the events and the problems from the members' states.
func (o *overview) conclude() {
	var term uint64
	longest := int64(math.MaxInt64)
	for _, m := range o.Members {
		if !m.Responds {
			continue
		}
		o.Revision = max(o.Revision, m.revision)
		if m.leader != 0 && m.Term > term {
			o.leader, term = o.member(m.leader), m.Term
		}
		if m.Started > 0 && m.Started < longest {
			o.events, longest = m.events, m.Started
		}
	}
	for _, m := range o.Members {
		m.Leader = m == o.leader
		if o.leader != nil && m.Seen > 0 && o.leader.applied > m.applied {
			m.Behind = o.leader.applied - m.applied
		}
		if !m.Responds {
			m.Since = m.Seen
			e := o.lastEvent(func(e *keelsonv1.Event) bool {
				return e.Kind != keelsonv1.Event_LEADER && hexID(e.MemberId) == m.ID
			})
			if e.GetKind() == keelsonv1.Event_DISCONNECTED {
				m.Since = e.UnixMs
			}
		}
	}
	o.Events = o.recentEvents()
	o.Problems = o.problems()
}

// member returns the member with the given ID, or nil if it was removed.
func (o *overview) member(id uint64) *member {
	for _, m := range o.Members {
		if m.ID == hexID(id) {
			return m
		}
	}
	return nil
}

func (o *overview) nameOf(id uint64) string {
	if m := o.member(id); m != nil {
		return m.Name
	}
	return hexID(id)
}

func (o *overview) lastEvent(matches func(*keelsonv1.Event) bool) *keelsonv1.Event {
	for _, e := range slices.Backward(o.events) {
		if matches(e) {
			return e
		}
	}
	return nil
}

// clusterEvent is a cluster event, described for display.
type clusterEvent struct {
	Time int64  `json:"time"`
	Text string `json:"text"`
	Mark string `json:"mark,omitempty"` // labels a leader change in plots
}

// recentEvents returns the events of the last day.
func (o *overview) recentEvents() []clusterEvent {
	all := []clusterEvent{}
	for _, m := range o.Members {
		all = append(all, clusterEvent{Time: m.Started, Text: m.Name + " started."})
	}
	var leader uint64
	for _, e := range o.events {
		h, name := clusterEvent{Time: e.UnixMs}, o.nameOf(e.MemberId)
		switch {
		case e.Kind == keelsonv1.Event_DISCONNECTED:
			h.Text = "The connection to " + name + " was lost."
		case e.Kind == keelsonv1.Event_CONNECTED:
			h.Text = name + " reconnected."
		case e.Kind == keelsonv1.Event_ALARM_RAISED:
			h.Text = "The " + e.Alarm + " alarm was raised."
		case e.Kind == keelsonv1.Event_ALARM_DISARMED:
			h.Text = "The " + e.Alarm + " alarm was disarmed."
		case e.Kind != keelsonv1.Event_LEADER:
			continue // a kind added in a later release
		case e.MemberId == 0:
			h.Text = "The leader was lost."
		case leader == 0 || leader == e.MemberId:
			h.Text, leader = name+" is the leader.", e.MemberId
		default:
			h.Text, h.Mark = name+" took over as leader from "+o.nameOf(leader)+".", o.nameOf(leader)+" → "+name
			leader = e.MemberId
		}
		all = append(all, h)
	}
	slices.SortStableFunc(all, func(a, b clusterEvent) int { return cmp.Compare(a.Time, b.Time) })
	slices.Reverse(all)
	return slices.DeleteFunc(all, func(h clusterEvent) bool { return o.Now-h.Time > (24 * time.Hour).Milliseconds() })
}
