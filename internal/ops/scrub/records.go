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
	// readPatience is how long a read waits for another member's copy of a record. After a failure,
	// reads do not ask again for failureBackoff.
	readPatience   = 2 * time.Second
	failureBackoff = 10 * time.Second
	// keptBytes limits the memory for fetched records, which are cached until their segments are rewritten.
	keptBytes = 16 << 20
)

// Others holds what Records needs in order to query other members.
type Others struct {
	ID      base.MemberID // this member's ID
	Cluster base.ClusterID
	Members *membership.Store
	Peers   Peers
}

// Peers are the connections to the other members.
type Peers interface {
	// Record fetches the record for a revision from the member at the given URL. The returned record has a
	// valid checksum.
	Record(ctx context.Context, url string, cluster base.ClusterID, rev base.Revision) (revlog.Record, error)
}

// Records fetches copies of locally damaged records from other members. It is created before the
// revision log is opened, and knows no other members until Connect is called.
type Records struct {
	clock  clock.Clock
	logger *zap.Logger
	found  chan struct{} // wakes the Manager

	// turn is a mutex that guards the fields below. It is held while other members are asked, so
	// that concurrent reads of the same record ask only once.
	turn    chan struct{}
	others  *Others
	kept    map[base.Revision]revlog.Record
	bytes   int // total size of the records in the kept map
	failed  time.Time
	damaged []*revlog.CorruptError // where reads found damage, one in each file
}

// NewRecords returns a Records that is not yet connected to other members.
func NewRecords(c clock.Clock, logger *zap.Logger) *Records {
	return &Records{
		clock:  c,
		logger: logger,
		found:  make(chan struct{}, 1),
		turn:   make(chan struct{}, 1),
		kept:   map[base.Revision]revlog.Record{},
	}
}

func (r *Records) unlock() { <-r.turn }

// Connect sets the other members.
func (r *Records) Connect(o *Others) {
	r.turn <- struct{}{}
	defer r.unlock()
	r.others = o
}

var errNoCopy = errors.New("no other member has the record")

// Get implements revlog.Options.Repair.
func (r *Records) Get(rev base.Revision, sum uint32, damage *revlog.CorruptError) (revlog.Record, error) {
	r.turn <- struct{}{}
	defer r.unlock()
	if got, ok := r.kept[rev]; ok {
		return got, nil
	}
	if r.others == nil || r.clock.Now().Sub(r.failed) < failureBackoff {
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

// noteLocked asks the Manager to rewrite the damaged file.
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
	defer r.unlock()
	all := r.damaged
	r.damaged = nil
	return all
}

// forget is called when a file was written again. It also drops the records that were kept for reads.
func (r *Records) forget(file string) {
	r.turn <- struct{}{}
	defer r.unlock()
	clear(r.kept)
	r.bytes = 0
	r.damaged = slices.DeleteFunc(r.damaged, func(d *revlog.CorruptError) bool { return d.File == file })
}

// askLocked asks all other members at the same time.
func (r *Records) askLocked(rev base.Revision) (all []revlog.Record) {
	ctx, cancel := lifecycle.New(r.clock).WithTimeout(context.Background(), readPatience)
	defer cancel()
	others := 0
	responses := make(chan *revlog.Record)
	for _, m := range r.others.Members.All() {
		if m.ID == r.others.ID {
			continue
		}
		others++
		go func() {
			var record *revlog.Record
			for _, url := range m.PeerURLs {
				if got, err := r.others.Peers.Record(ctx, url, r.others.Cluster, rev); err == nil {
					record = &got
					break
				}
			}
			responses <- record
		}()
	}
	for range others {
		if got := <-responses; got != nil {
			all = append(all, *got)
		}
	}
	return all
}

// choose returns the record with the given checksum. Because the checksum itself may be damaged or
// unknown, it falls back to the record that more than half of the responding members have.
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
