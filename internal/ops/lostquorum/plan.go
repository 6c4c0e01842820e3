package lostquorum

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/state/membership"
)

// Options configures Make.
type Options struct {
	Now time.Time
	// MinRevision is the lowest revision at which the new cluster may start; see backup.Catalog.StartRevision.
	MinRevision int64
	// Backup, if not nil, is the newest state in the backups. It is ignored unless it is of the survivors' generation.
	Backup *Backup
	// AcceptOldData permits the data of a member that was removed from the cluster earlier.
	AcceptOldData bool
}

// Backup identifies a state in a backup repository.
type Backup struct {
	URL        string            `json:"url"`
	Generation base.GenerationID `json:"generation"`
	Revision   int64             `json:"revision"`
	Index      base.Index        `json:"index"`
	Signed     bool              `json:"signed"` // whether reading it needs the restore key
}

// isOf reports whether there is a backup and it is known to be of the given generation.
func (b *Backup) isOf(id base.GenerationID) bool { return b != nil && id != 0 && b.Generation == id }

// Plan describes the recovery of a cluster. The same plan is applied on all survivors.
type Plan struct {
	Version int       `json:"version"`
	Made    time.Time `json:"made"`
	Cluster string    `json:"cluster"` // ID of the lost cluster; empty if no survivor knows it
	// Lineage is the generation of the lost cluster. Its ID is 0 if no survivor knows it.
	Lineage base.Lineage `json:"lineage,omitzero"`
	// Survivor becomes the only member of a new cluster. Its ID there is NewMember.
	Survivor Survived `json:"survivor"`
	// Others lists the other survivors, newest first. They join the new cluster without their data.
	Others     []Survived `json:"others"`
	NewMember  string     `json:"new_member"`
	NewCluster string     `json:"new_cluster"`
	// Join lists the other members of the lost cluster, which have to be added again.
	Join []membership.Member `json:"join"`

	// NothingLost means that every acknowledged write is kept. Otherwise writes after KeptRevision may
	// be lost.
	NothingLost  bool  `json:"nothing_lost"`
	KeptRevision int64 `json:"kept_revision"`
	Voters       int   `json:"voters"`       // number of voters in the lost cluster
	LostVoters   int   `json:"lost_voters"`  // number of voters with no report or with a damaged raft log
	Raise        int64 `json:"raise"`        // how far NewRevision is above the revision of the data
	NewRevision  int64 `json:"new_revision"` // the first write gets a higher revision than this
	// Backup, if not nil, is newer than the survivor's data and replaces it.
	Backup *Backup `json:"backup,omitempty"`
	// Differ lists the members whose data differs from the survivor's at the same revision.
	Differ []string `json:"differ,omitempty"`
}

// FileName is the name of the file that keeps the applied plan in a data directory.
const FileName = "RECOVERED"

// maxPlanBytes is the maximum size of the plan file.
const maxPlanBytes = 16 << 20

// Former returns the ID of the lost cluster that a member's cluster was recovered from, and the time of the
// recovery. The ID is 0 if there was no recovery.
func Former(fsys vfs.FS, dataDir string, own base.ClusterID) (lost base.ClusterID, at string) {
	var p Plan
	b, err := vfs.ReadFile(fsys, path.Join(dataDir, FileName), maxPlanBytes)
	if err != nil || json.Unmarshal(b, &p) != nil || p.NewCluster != own.String() {
		return 0, "" // without the file, old members only get a less helpful error
	}
	id, _ := strconv.ParseUint(p.Cluster, 16, 64)
	return base.ClusterID(id), p.Made.Format("2006-01-02 15:04:05 UTC")
}

// Survived describes a member whose data survived.
type Survived struct {
	membership.Member
	Term     base.Term  `json:"term"`
	Index    base.Index `json:"index"`
	Revision int64      `json:"revision"`
	Data     string     `json:"data"`
	Log      bool       `json:"raft_log_whole"`
	Removed  bool       `json:"removed,omitempty"`
	// LogMissing means that the member has only its last checkpoint.
	LogMissing bool `json:"raft_log_missing,omitempty"`
	// WALDir is the --wal-dir of the member's report, if it had one.
	WALDir string `json:"wal_dir,omitempty"`
}

// CanStart reports whether the member can run as it is, and vote.
func (s *Survived) CanStart() bool { return s.Data == Whole && s.Log && !s.Removed && !s.IsLearner }

// NotNeededError means that no recovery is needed, because a majority of the members can still start.
type NotNeededError struct{ Start []string }

func (e *NotNeededError) Error() string {
	names := strings.Join(e.Start, ", ")
	if n := len(e.Start); n > 1 {
		names = strings.Join(e.Start[:n-1], ", ") + " and " + e.Start[n-1]
	}
	return "No recovery is needed. Start " + names + "."
}

// ErrNoData means that no report has data that can be used.
var ErrNoData = errors.New(
	"no survivor has usable data: restore a backup with `etcdutl backup restore` or `etcdutl snapshot restore`",
)

// Make makes a plan from the reports of all survivors.
func Make(reports []Report, o Options) (*Plan, error) {
	if err := check(reports); err != nil {
		return nil, err
	}
	usable := slices.DeleteFunc(slices.Clone(reports), func(r Report) bool { return r.Data == Damaged })
	slices.SortStableFunc(usable, newestFirst)
	if len(usable) == 0 {
		return nil, ErrNoData
	}
	present := slices.DeleteFunc(slices.Clone(usable), func(r Report) bool { return r.Removed })
	// A member that was down may have missed more than one that was removed, including its own removal.
	switch {
	case len(present) > 0 && (!usable[0].Removed || present[0].hasCommitted(&usable[0])):
		usable = present
	case o.AcceptOldData:
	case len(present) > 0:
		return nil, fmt.Errorf("%s was removed from the cluster, but has newer data than %s, which had fallen behind; "+
			"look for the other members' data, or pass --accept-old-data to use the removed member's",
			usable[0].title(), present[0].title())
	default:
		return nil, fmt.Errorf("%s was removed from the cluster at revision %d and has no later data; "+
			"look for the other members' data, or pass --accept-old-data to use the old data",
			usable[0].title(), usable[0].Revision)
	}
	agreeing, differ, err := largestGroup(usable)
	if err != nil {
		return nil, err
	}
	newest := agreeing[0]
	if start := canRun(newest, agreeing); start != nil {
		return nil, &NotNeededError{start}
	}
	p := &Plan{
		Version: ReportVersion, Made: o.Now.UTC().Truncate(time.Second), Cluster: newest.Cluster, Survivor: newest.survived(),
		KeptRevision: newest.CommittedRevision, Differ: differ, NothingLost: !newest.Removed,
	}
	committed := newest.Committed
	for _, r := range agreeing {
		if p.Lineage.ID == 0 {
			p.Lineage = r.Lineage
		}
		if r.Committed > committed {
			committed, p.KeptRevision = r.Committed, r.CommittedRevision
		}
	}
	for i, v := range newest.Voters {
		if i+2 < len(newest.Voters) && newest.Voters[i+2].Since <= newest.Committed {
			// This configuration is obsolete, because raft applies one membership change before it accepts the next.
			continue
		}
		n, left := len(v.IDs), len(holding(v, agreeing))
		p.Voters, p.LostVoters = n, n-left
		p.NothingLost = p.NothingLost && left >= n-membership.Quorum(n)+1
	}
	last := newest.Revision
	if p.NothingLost {
		p.KeptRevision = last
	} else if o.Backup.isOf(p.Lineage.ID) && o.Backup.Revision > last {
		p.Backup, p.KeptRevision, last = o.Backup, o.Backup.Revision, o.Backup.Revision
	}
	p.NewRevision = max(backup.StartRevision(last, o.Now), o.MinRevision)
	for _, r := range reports {
		p.Cluster = cmp.Or(p.Cluster, r.Cluster)
		// Clients may also have seen the revisions of the survivors whose data is not used.
		p.NewRevision = max(p.NewRevision, backup.StartRevision(r.Revision, o.Now))
		if r.Member != newest.Member {
			p.Others = append(p.Others, r.survived())
		}
	}
	p.Raise = p.NewRevision - last
	slices.SortStableFunc(
		p.Others,
		func(a, b Survived) int { return -cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index)) },
	)
	for _, m := range newest.Members {
		if m.ID.String() != newest.Member {
			p.Join = append(p.Join, m)
		}
	}
	own := p.FirstMember()
	p.NewMember, p.NewCluster = own.ID.String(), membership.NewClusterID([]base.MemberID{own.ID}).String()
	return p, nil
}

// FirstMember returns the survivor as a member of the new cluster. The member ID is derived from the time of
// the plan, so it differs from any earlier ID.
func (p *Plan) FirstMember() membership.Member {
	urls := p.Survivor.PeerURLs
	return membership.Member{
		ID:       membership.NewID(urls, "recovered-"+p.Stamp(), nil),
		Name:     p.Survivor.Name,
		PeerURLs: urls,
	}
}

// Stamp returns the time of the plan, formatted for use in names.
func (p *Plan) Stamp() string { return p.Made.Format("20060102T150405Z") }

func (r *Report) title() string { return cmp.Or(r.Name, r.Member) }

func (r *Report) survived() Survived {
	s := Survived{Term: r.Term, Index: r.Index, Revision: r.Revision, Data: r.Data, Log: r.Log, Removed: r.Removed}
	for _, m := range r.Members {
		if m.ID.String() == r.Member {
			s.Member = m
		}
	}
	s.ID, s.Name, s.LogMissing = r.id(), r.title(), r.LogMissing
	s.WALDir = r.WALDir
	if len(s.PeerURLs) == 0 { // it was removed; `etcdctl member update` corrects it
		s.PeerURLs = []string{"http://localhost:2380"}
	}
	return s
}

func check(reports []Report) error {
	if len(reports) == 0 {
		return ErrNoData
	}
	for i, r := range reports {
		switch {
		case r.id() == 0:
			return errors.New("one of the files is not a report from `etcdutl recover report`")
		case r.Version != ReportVersion:
			return fmt.Errorf(
				"the report for %s has version %d, but this program supports version %d; "+
					"create all reports with the same release",
				r.title(),
				r.Version,
				ReportVersion,
			)
		}
		for _, o := range reports[:i] {
			if err := checkSameCluster(&o, &r); err != nil {
				return err
			}
			if o.Member == r.Member {
				return fmt.Errorf("there are two reports for member %s; use only the one with the newest data", r.title())
			}
			if r.conflicts(&o) {
				return fmt.Errorf(
					"%s and %s have different histories, so their data cannot be compared: "+
						"%s has generation %s and revision %d, and %s has generation %s and revision %d; "+
						"decide which history to keep, and create the plan only from the reports of its members",
					o.title(), r.title(), o.title(), o.Generation(), o.Revision, r.title(), r.Generation(), r.Revision,
				)
			}
		}
	}
	return nil
}

// checkSameCluster returns an error if two members have different cluster IDs. If one of them lost the ID with its
// raft log, both must know their generation, so that Report.conflicts can tell whether they belong together.
func checkSameCluster(a, b *Report) error {
	known := a.Cluster != "" && b.Cluster != ""
	switch {
	case known && a.Cluster != b.Cluster:
		return fmt.Errorf("%s belongs to cluster %s, but %s belongs to cluster %s",
			a.title(), a.Cluster, b.title(), b.Cluster)
	case !known && (a.Lineage.ID == 0 || b.Lineage.ID == 0):
		return fmt.Errorf("neither a cluster ID nor a generation shows that %s (revision %d) and %s (revision %d) "+
			"belong to the same cluster, because a raft log is missing; create the plan without one of the two reports",
			a.title(), a.Revision, b.title(), b.Revision)
	}
	return nil
}

// newestFirst sorts reports as raft compares logs: by the term and index of the last entry.
func newestFirst(a, b Report) int {
	return -cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// hasCommitted reports whether r is certain to have every entry that newer knows to be committed. The index alone
// does not show that, because a deposed leader may have a long tail of entries that a later term has replaced. If
// two logs end in the same term, the shorter one is a prefix of the longer one.
func (r *Report) hasCommitted(newer *Report) bool {
	return r.Term == newer.Term && r.Index >= newer.Committed
}

// holding returns the voters of a configuration that still have all entries that they acknowledged.
func holding(v Voters, reports []Report) (names []string) {
	for _, r := range reports {
		if r.Log && slices.Contains(v.IDs, r.Member) {
			names = append(names, r.title())
		}
	}
	return names
}

// canRun returns the names of the members that can start if they form a majority, and nil otherwise. They
// must be a majority in the last committed configuration and in every later configuration.
func canRun(newest Report, reports []Report) (names []string) {
	startable := slices.DeleteFunc(slices.Clone(reports), func(r Report) bool { return r.Data != Whole || r.Removed })
	for i, v := range newest.Voters {
		if i+1 < len(newest.Voters) && newest.Voters[i+1].Since <= newest.Committed {
			continue
		}
		names = holding(v, startable)
		if len(names) < membership.Quorum(len(v.IDs)) {
			return nil
		}
	}
	slices.Sort(names)
	return names
}

// largestGroup returns the largest group of reports that agree on the data, newest first. Reports
// without a common revision cannot be compared and count as agreeing.
func largestGroup(reports []Report) (best []Report, differ []string, err error) {
	tie := false
	for _, r := range reports {
		group := slices.DeleteFunc(slices.Clone(reports), func(o Report) bool { return differs(r, o) })
		same := slices.EqualFunc(group, best, func(a, b Report) bool { return a.Member == b.Member })
		switch {
		case len(group) > len(best):
			best, tie = group, false
		case len(group) == len(best) && !same:
			tie = true
		}
	}
	for _, r := range reports {
		if !slices.ContainsFunc(best, func(o Report) bool { return o.Member == r.Member }) {
			differ = append(differ, r.title())
		}
	}
	if tie {
		return nil, nil, fmt.Errorf(
			"%s and %s have different data at the same revision, and neither side has a majority; "+
				"compare them with a backup, then create the plan without the reports of the incorrect members",
			best[0].title(),
			strings.Join(differ, ", "),
		)
	}
	return best, differ, nil
}

// differs reports whether the data of two members differs at the newest common revision that both
// know to be committed.
func differs(a, b Report) bool {
	for _, x := range slices.Backward(a.Hashes) {
		for _, y := range b.Hashes {
			if x.Revision == y.Revision && x.CompactRevision == y.CompactRevision &&
				x.Revision <= min(a.CommittedRevision, b.CommittedRevision) {
				return x.Hash != y.Hash
			}
		}
	}
	return false
}
