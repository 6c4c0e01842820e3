package etcddb

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// bucket is a bucket to be written. Its each function calls the put callback for every entry, in ascending
// key order, until the callback returns an error. The callback does not retain its arguments.
type bucket struct {
	name string
	each func(put func(key, value []byte) error) error
}

// pair is an entry in memory.
type pair struct{ key, value []byte }

// buckets returns all buckets of a running etcd, sorted by name. Small ones are built and
// sorted here. Leases, of which there may be a million, and records are encoded while they are
// written.
func (c *Content) buckets() ([]bucket, error) {
	alarms, err := c.alarmPairs()
	if err != nil {
		return nil, err
	}
	small := map[string][]pair{"alarm": alarms, "cluster": c.clusterPairs(), "meta": c.metaPairs()}
	for _, m := range c.Members {
		small["members"] = append(small["members"], pair{[]byte(m.ID.String()), m.JSON})
	}
	for _, id := range c.Removed {
		small["members_removed"] = append(small["members_removed"], pair{[]byte(id.String()), []byte("removed")})
	}
	for _, e := range c.Auth {
		if !slices.Contains(AuthBuckets(), e.Bucket) {
			return nil, fmt.Errorf("%q is no bucket of auth", e.Bucket)
		}
		small[e.Bucket] = append(small[e.Bucket], pair{e.Key, e.Value})
	}
	names := append(AuthBuckets(), "alarm", "cluster", "members", "members_removed", "meta")
	all := []bucket{{KeyBucket, c.eachRecord}, {"lease", c.eachLease()}}
	for _, name := range names {
		all = append(all, bucket{name, eachOf(small[name])})
	}
	slices.SortFunc(all, func(a, b bucket) int { return cmp.Compare(a.name, b.name) })
	return all, nil
}

// eachOf yields pairs in key order. If several pairs have the same key, the last pair is used.
func eachOf(pairs []pair) func(func(key, value []byte) error) error {
	slices.SortStableFunc(pairs, func(a, b pair) int { return bytes.Compare(a.key, b.key) })
	return func(put func(key, value []byte) error) error {
		for i, p := range pairs {
			if i+1 < len(pairs) && bytes.Equal(p.key, pairs[i+1].key) {
				continue
			}
			if err := put(p.key, p.value); err != nil {
				return err
			}
		}
		return nil
	}
}

func (c *Content) metaPairs() []pair {
	at := func(rev int64) []byte { return base.AppendRevision(nil, base.Revision{Main: rev}, false) }
	all := []pair{
		{[]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, uint64(c.Applied))},
		{[]byte("term"), binary.BigEndian.AppendUint64(nil, uint64(c.AppliedTerm))},
		{[]byte("confState"), c.ConfState},
		{[]byte("storageVersion"), []byte(c.StorageVersion)},
	}
	if c.CompactRev >= 0 {
		all = append(all, pair{[]byte("finishedCompactRev"), at(c.CompactRev)})
	}
	if c.CompactRev >= 0 || c.ScheduledRev > 0 {
		all = append(all, pair{[]byte("scheduledCompactRev"), at(max(c.CompactRev, c.ScheduledRev))})
	}
	return all
}

func (c *Content) clusterPairs() (all []pair) {
	if c.ClusterVersion != "" {
		all = append(all, pair{[]byte("clusterVersion"), []byte(c.ClusterVersion)})
	}
	if c.Downgrade != nil {
		all = append(all, pair{[]byte("downgrade"), c.Downgrade})
	}
	return all
}

// alarmPairs returns the entries of alarms, which have keys only.
func (c *Content) alarmPairs() (all []pair, err error) {
	for _, a := range c.Alarms {
		key, err := proto.Marshal(&pb.AlarmMember{MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Kind)})
		if err != nil {
			return nil, err
		}
		all = append(all, pair{key: key})
	}
	return all, nil
}

func (c *Content) eachLease() func(func(key, value []byte) error) error {
	// The keys are unsigned big-endian numbers, so negative IDs come last.
	order := func(a, b Lease) int { return cmp.Compare(uint64(a.ID), uint64(b.ID)) }
	leases := c.Leases
	if !slices.IsSortedFunc(leases, order) {
		leases = slices.Clone(leases)
		slices.SortFunc(leases, order)
	}
	return func(put func(key, value []byte) error) error {
		var key, value []byte
		for _, l := range leases {
			key = binary.BigEndian.AppendUint64(key[:0], uint64(l.ID))
			value = l.appendTo(value[:0])
			if err := put(key, value); err != nil {
				return err
			}
		}
		return nil
	}
}

// appendTo encodes leasepb.Lease.
func (l Lease) appendTo(b []byte) []byte {
	for i, v := range [...]int64{int64(l.ID), l.TTL, l.Remaining} {
		if v != 0 {
			b = protowire.AppendTag(b, protowire.Number(i+1), protowire.VarintType)
			b = protowire.AppendVarint(b, uint64(v))
		}
	}
	return b
}

func (c *Content) eachRecord(put func(key, value []byte) error) error {
	var (
		failed error
		key    []byte
	)
	err := c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		key = base.AppendRevision(key[:0], rev, tombstone)
		failed = put(key, payload)
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	return err
}
