package console

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/diagnosis"
)

// overview is the diagnosis of the cluster in the form that the pages need. Every page polls it every two seconds.
// Times are Unix milliseconds.
type overview struct {
	Name     string           `json:"name"`
	Now      int64            `json:"now"`
	Summary  string           `json:"summary"`
	Revision int64            `json:"revision"`
	Members  []*member        `json:"members"`
	Problems []problem        `json:"problems"` // the worst first
	Facts    []diagnosis.Fact `json:"facts"`
	Events   []clusterEvent   `json:"events"` // the newest first
}

type member struct {
	ID      string          `json:"id"` // empty for a machine in --peers that is not a member
	Name    string          `json:"name"`
	URL     string          `json:"url"`
	Address string          `json:"address"`
	State   diagnosis.State `json:"state"`
	Learner bool            `json:"learner"`
	Leader  bool            `json:"leader"`
	Asked   bool            `json:"asked"`  // the console reads keys from this member
	Silent  int64           `json:"silent"` // for how many milliseconds no member has heard from it, or 0
	Behind  *uint64         `json:"behind"` // null for the leader, and if it is unknown
	// Reported says whether the member has sent a report. If it has not, the figures are zero.
	Reported bool `json:"reported"`
	figures
}

type figures struct {
	Keelson   bool                 `json:"keelson"`
	Version   string               `json:"version"`
	Uptime    int64                `json:"uptime"` // in milliseconds; etcd does not report it
	Term      uint64               `json:"term"`
	Disk      int64                `json:"disk"`
	InUse     int64                `json:"in_use"`
	Quota     int64                `json:"quota"` // 0 if there is no quota or it is unknown
	Resources *keelsonv1.Resources `json:"resources"`
	Contacts  []contact            `json:"contacts"`
}

// contact is a keelsonv1.Contact with an ID that JavaScript can represent.
type contact struct {
	ID         string  `json:"id"`
	Connected  bool    `json:"connected"`
	Silent     int64   `json:"silent"` // in milliseconds
	NeverHeard bool    `json:"never_heard"`
	RoundTrip  float64 `json:"round_trip"` // in seconds, or 0 if it has not been measured
}

// problem is a diagnosis.Problem whose level is the name of a symbol in web/ui.js.
type problem struct {
	Kind     diagnosis.Kind `json:"kind"`
	Level    string         `json:"level"`
	Members  []string       `json:"members"`
	Short    string         `json:"short"`
	Sentence string         `json:"sentence"`
	Context  string         `json:"context"`
	Steps    []step         `json:"steps"`
}

var symbols = map[diagnosis.Level]string{diagnosis.Critical: "bad", diagnosis.Warning: "warn", diagnosis.Info: "info"}

// step is a diagnosis.Step whose JSON form has all fields.
type step struct {
	Title      string           `json:"title"`
	Text       string           `json:"text"`
	Command    string           `json:"command"`
	Action     diagnosis.Action `json:"action"`
	LastResort bool             `json:"last_resort"`
}

// histories holds each member's events.
type histories = []memberResult[*keelsonv1.SeriesResponse]

func (c *Console) overview(ctx context.Context, x *call, _ none) (any, error) {
	list, err := x.Cluster.Members(ctx)
	if err != nil {
		return nil, err
	}
	// The events are optional, because etcd and members with --usage-metrics=false keep none. They are fetched during
	// the survey, so that a member that hangs delays the page only once.
	var events histories
	var fetch sync.WaitGroup
	fetch.Go(func() { events = askEach(ctx, x, list.Members, askEvents) })
	defer fetch.Wait()
	survey, err := x.Cluster.Survey(ctx)
	if err != nil {
		return nil, err
	}
	fetch.Wait()
	o := newOverview(diagnosis.Diagnose(survey, x.now()))
	o.Name = cmp.Or(c.cfg.Name, fmt.Sprintf("Cluster %.6s", hexID(survey.GetClusterId())))
	o.Now = x.now().UnixMilli()
	o.Events = o.recentEvents(events)
	for _, m := range o.Members {
		m.Asked = m.ID == hexID(list.Header.GetMemberId())
	}
	return o, nil
}

func askEvents(ctx context.Context, _ *pb.Member, conn grpc.ClientConnInterface) (*keelsonv1.SeriesResponse, error) {
	return keelsonv1.NewOperationsClient(conn).Series(ctx, &keelsonv1.SeriesRequest{FromUnixMs: math.MaxInt64})
}

func newOverview(d *diagnosis.Diagnosis) *overview {
	o := &overview{Summary: d.Summary, Revision: d.Revision, Facts: d.Facts, Members: []*member{}, Problems: []problem{}}
	for _, m := range d.Members {
		o.Members = append(o.Members, &member{
			ID: m.ID, Name: m.Name, URL: m.URL, Address: m.Host, State: m.State,
			Learner: m.Role == diagnosis.Learner, Leader: m.Role == diagnosis.Leader,
			Silent: m.SilentMs, Behind: m.Behind, Reported: m.Report != nil, figures: figuresOf(m),
		})
	}
	for _, p := range d.Problems {
		steps := []step{}
		for _, s := range p.Steps {
			steps = append(steps, step(s))
		}
		o.Problems = append(o.Problems, problem{
			Kind: p.Kind, Level: symbols[p.Level], Members: append([]string{}, p.Members...),
			Short: p.Short, Sentence: p.Sentence, Context: p.Context, Steps: steps,
		})
	}
	return o
}

func figuresOf(m *diagnosis.Member) figures {
	r := m.Report
	f := figures{
		Keelson: r != nil && !m.Etcd, Version: printable(r.GetVersion()), Uptime: r.GetUptimeMs(), Term: r.GetTerm(),
		Disk: r.GetDbSize(), InUse: r.GetDbSizeInUse(), Quota: r.GetQuota(), Resources: r.GetResources(),
		Contacts: []contact{},
	}
	for _, c := range r.GetContacts() {
		f.Contacts = append(f.Contacts, contact{
			ID: hexID(c.GetMemberId()), Connected: c.GetConnected(), Silent: c.GetSilentMs(),
			NeverHeard: c.GetNeverHeard(), RoundTrip: float64(c.GetRoundTripUs()) / 1e6,
		})
	}
	return f
}

// nameOf returns a member's name, or its ID if it was removed.
func (o *overview) nameOf(id uint64) string {
	for _, m := range o.Members {
		if m.ID == hexID(id) {
			return m.Name
		}
	}
	return hexID(id)
}

// clusterEvent is a cluster event, described for display.
type clusterEvent struct {
	Time int64  `json:"time"`
	Text string `json:"text"`
	Mark string `json:"mark,omitempty"` // labels a leader change in plots
}

// recentEvents returns the events of the last week. Each member contributes its starts. All other events come from the
// member that has been running longest, so that they are not listed once for each member.
func (o *overview) recentEvents(members histories) []clusterEvent {
	all := []clusterEvent{}
	var longest *keelsonv1.SeriesResponse
	for _, m := range members {
		if m.Error == nil && (longest == nil || m.Response.GetStartedUnixMs() < longest.GetStartedUnixMs()) {
			longest = m.Response
		}
		for _, e := range m.Response.GetEvents() {
			if e.Kind == keelsonv1.Event_STARTED {
				all = append(all, clusterEvent{Time: e.UnixMs, Text: m.Name + " started."})
			}
		}
	}
	var leader uint64
	for _, e := range longest.GetEvents() {
		h, name := clusterEvent{Time: e.UnixMs}, o.nameOf(e.MemberId)
		switch {
		case e.Kind == keelsonv1.Event_DISCONNECTED:
			h.Text = "The connection to " + name + " was lost."
		case e.Kind == keelsonv1.Event_CONNECTED:
			h.Text = name + " reconnected."
		case e.Kind == keelsonv1.Event_ALARM_RAISED:
			h.Text = "The " + printable(e.Alarm) + " alarm was raised."
		case e.Kind == keelsonv1.Event_ALARM_DISARMED:
			h.Text = "The " + printable(e.Alarm) + " alarm was disarmed."
		case e.Kind != keelsonv1.Event_LEADER:
			continue // STARTED, or a kind added in a later release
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
	return slices.DeleteFunc(all, func(h clusterEvent) bool { return o.Now-h.Time > week.Milliseconds() })
}
