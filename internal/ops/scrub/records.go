package scrub

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

const (
	// readPatience is how long a read waits for the record of another member, and refusal how long
	// the next ones do not ask after that failed.
	readPatience = 2 * time.Second
	refusal      = 10 * time.Second
	// keptBytes limits the memory for records from others, until their segments are written again.
	keptBytes = 16 << 20
)

// Others has what Records needs to ask other members.
type Others struct {
	ID      base.MemberID // of this member
	Cluster base.ClusterID
	Members *membership.Store
	Peers   Peers
}

// Peers are the connections to the other members.
type Peers interface {
	// Record returns the record of a revision at the member with this URL. Its checksum is right.
	Record(ctx context.Context, url string, cluster base.ClusterID, rev base.Revision) (revlog.Record, error)
}

// Records gets records from other members if they are damaged here. It is made before the revision
// log is opened; until Connect there are no others.
type Records struct {
	clock  clock.Clock
	logger *zap.Logger
	found  chan struct{} // wakes the Manager

	// turn has room for one holder. It is held while others are asked, so reads that need the same
	// record ask once. It guards what follows.
	turn    chan struct{}
	others  *Others
	kept    map[base.Revision]revlog.Record
	bytes   int // of kept
	failed  time.Time
	damaged []*revlog.CorruptError // where reads found damage, one in each file
}

// NewRecords returns Records without others.
func NewRecords(c clock.Clock, logger *zap.Logger) *Records {
	return &Records{
		clock:  c,
		logger: logger,
		found:  make(chan struct{}, 1),
		turn:   make(chan struct{}, 1),
		kept:   map[base.Revision]revlog.Record{},
	}
}

func (r *Records) letGo() { <-r.turn }

// Connect sets the other members.
func (r *Records) Connect(o *Others) {
	r.turn <- struct{}{}
	defer r.letGo()
	r.others = o
}

var errNoCopy = errors.New("no other member has the record")

// Get is the Repair of revlog.Options.
func (r *Records) Get(rev base.Revision, sum uint32, damage *revlog.CorruptError) (revlog.Record, error) {
	r.turn <- struct{}{}
	defer r.letGo()
	if got, ok := r.kept[rev]; ok {
		return got, nil
	}
	if r.others == nil || r.clock.Now().Sub(r.failed) < refusal {
		return revlog.Record{}, errNoCopy
	}
	got, ok := choose(r.askLocked(rev), sum)
	if !ok {
		r.failed = r.clock.Now()
		r.logger.Error("a record is damaged, and no other member has it", zap.Int64("revision", rev.Main), zap.Error(damage))
		return revlog.Record{}, errNoCopy
	}
	r.bytes += len(got.KV)
	if r.bytes > keptBytes {
		clear(r.kept)
		r.bytes = len(got.KV)
	}
	r.kept[rev] = got
	r.noteLocked(rev, damage)
	return got, nil
}

// noteLocked has the file written again.
func (r *Records) noteLocked(rev base.Revision, damage *revlog.CorruptError) {
	for _, d := range r.damaged {
		if d.File == damage.File {
			return
		}
	}
	r.logger.Warn("a record is damaged; another member had it", zap.Int64("revision", rev.Main), zap.Error(damage))
	r.damaged = append(r.damaged, damage)
	lifecycle.Signal(r.found)
}

// take returns the damage that reads have found since the last call.
func (r *Records) take() []*revlog.CorruptError {
	r.turn <- struct{}{}
	defer r.letGo()
	all := r.damaged
	r.damaged = nil
	return all
}

// forget is called when a file was written again. It also drops the records that were kept for reads.
func (r *Records) forget(file string) {
	r.turn <- struct{}{}
	defer r.letGo()
	clear(r.kept)
	r.bytes = 0
	r.damaged = slices.DeleteFunc(r.damaged, func(d *revlog.CorruptError) bool { return d.File == file })
}

// askLocked asks all other members at the same time.
func (r *Records) askLocked(rev base.Revision) (all []revlog.Record) {
	ctx, cancel := lifecycle.New(r.clock).WithTimeout(context.Background(), readPatience)
	defer cancel()
	others := 0
	answers := make(chan *revlog.Record)
	for _, m := range r.others.Members.All() {
		if m.ID == r.others.ID {
			continue
		}
		others++
		go func() {
			var answer *revlog.Record
			for _, url := range m.PeerURLs {
				if got, err := r.others.Peers.Record(ctx, url, r.others.Cluster, rev); err == nil {
					answer = &got
					break
				}
			}
			answers <- answer
		}()
	}
	for range others {
		if got := <-answers; got != nil {
			all = append(all, *got)
		}
	}
	return all
}

// choose returns the record with this checksum. The checksum itself may be damaged, or not be known.
// Then it returns what more than half of the responding members have: a tie would be a guess.
func choose(all []revlog.Record, sum uint32) (best revlog.Record, ok bool) {
	votes := map[string]int{}
	for _, r := range all {
		if revlog.Checksum(&r) == sum {
			return r, true
		}
		votes[string(r.KV)]++
		if 2*votes[string(r.KV)] > len(all) {
			best, ok = r, true
		}
	}
	return best, ok
}
