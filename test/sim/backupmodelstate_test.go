package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/storage/etcddb"
)

// This file is the model of TestBackupModel. It is computed from the requests alone, and knows nothing about the
// backup format.

// modelKey is a live key without its name.
type modelKey struct {
	value                       string
	create, mod, version, lease int64
}

// modelData is everything that a restore must bring back.
type modelData struct {
	keys map[string]modelKey
	// stores is the set of users, roles, leases and switches, such as "user u1", "lease 7" and "auth".
	stores map[string]bool
}

func (d modelData) clone() modelData { return modelData{maps.Clone(d.keys), maps.Clone(d.stores)} }

func (d modelData) equal(other modelData) bool {
	return maps.Equal(d.keys, other.keys) && maps.Equal(d.stores, other.stores)
}

func (d modelData) String() string {
	return fmt.Sprintf("%v %q", d.keys, slices.Sorted(maps.Keys(d.stores)))
}

func leaseItem(id int64) string { return fmt.Sprint("lease ", id) }

func keyOf(kv *mvccpb.KeyValue) modelKey {
	return modelKey{string(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease}
}

// dataOf converts the result of a restore.
func dataOf(c *etcddb.Content) (modelData, error) {
	d := modelData{map[string]modelKey{}, map[string]bool{}}
	for _, l := range c.Leases {
		d.stores[leaseItem(int64(l.ID))] = true
	}
	for _, e := range c.Auth {
		switch {
		case e.Bucket == "authUsers":
			d.stores["user "+string(e.Key)] = true
		case e.Bucket == "authRoles":
			d.stores["role "+string(e.Key)] = true
		case string(e.Key) == "authEnabled" && slices.Equal(e.Value, []byte{1}):
			d.stores["auth"] = true
		}
	}
	var failed error
	err := c.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
		var kv mvccpb.KeyValue
		failed = proto.Unmarshal(payload, &kv)
		delete(d.keys, string(kv.Key))
		// A record without a key only raises the revision.
		if !tombstone && len(kv.Key) > 0 {
			d.keys[string(kv.Key)] = keyOf(&kv)
		}
		return failed == nil
	})
	if err != nil {
		return d, err
	}
	return d, failed
}

// modelState is the state of the cluster after one request.
type modelState struct {
	modelData
	revision int64
	// The request's raft index is between firstIndex and lastIndex. They differ if members proposed entries of their
	// own at the same time. Both are 0 in the state that a cluster starts with.
	firstIndex, lastIndex base.Index
	sent                  time.Time // the true time at which the request was sent
	// earliest is the lowest time that any member's clock has shown since the request was sent. It equals sent
	// unless a clock was wrong, and no restore of an earlier time may include the request.
	earliest time.Time
}

// line is one unbroken line of history. A generation has one line, unless its data directories were rolled back.
type line struct {
	states []modelState
}

func (l *line) last() modelState { return l.states[len(l.states)-1] }

func (l *line) clone() *line { return &line{slices.Clone(l.states)} }

// explain returns nil if the line had the given keys at the revision, and the given stores at the index. Unless the
// time is zero, it also checks that neither include a request that was sent later.
func (l *line) explain(got modelData, revision int64, index base.Index, at time.Time) error {
	k := slices.IndexFunc(l.states, func(s modelState) bool { return s.revision == revision })
	if k < 0 {
		return fmt.Errorf("the cluster had only the revisions %d to %d", l.states[0].revision, l.last().revision)
	}
	if want := l.states[k]; !maps.Equal(got.keys, want.keys) {
		return fmt.Errorf("the cluster had the keys %v", want.keys)
	}
	if sent := l.states[k].earliest; !at.IsZero() && sent.After(at) {
		return fmt.Errorf("revision %d was written at %v", revision, sent)
	}
	var had []string
	for i, s := range l.states {
		isSuperseded := i+1 < len(l.states) && l.states[i+1].lastIndex <= index
		if s.firstIndex > index || s.revision > revision || isSuperseded {
			continue
		}
		// A restore adds the leases of keys that were written after the stores were saved.
		want := maps.Clone(s.stores)
		for _, key := range got.keys {
			if key.lease != 0 {
				want[leaseItem(key.lease)] = true
			}
		}
		if maps.Equal(got.stores, want) && (at.IsZero() || !s.earliest.After(at)) {
			return nil
		}
		had = append(had, fmt.Sprintf("%q since %v", slices.Sorted(maps.Keys(want)), s.earliest))
	}
	return fmt.Errorf("at that index and no later revision, the cluster had the stores [%s]", strings.Join(had, " or "))
}

// put applies a put to the state, whose revision must already equal the put's.
func (s *modelState) put(key, value string, lease int64) {
	k, exists := s.keys[key]
	if !exists {
		k.create = s.revision
	}
	s.keys[key] = modelKey{value, k.create, s.revision, k.version + 1, lease}
}

// deleteKeys deletes the keys for which the function returns true. It advances the revision if there are any.
func (s *modelState) deleteKeys(matches func(string, modelKey) bool) {
	before := len(s.keys)
	maps.DeleteFunc(s.keys, matches)
	if len(s.keys) < before {
		s.revision++
	}
}

// toggle adds an item to the stores or removes it, and reports whether it was added.
func (s *modelState) toggle(item string) (added bool) {
	if s.stores[item] {
		delete(s.stores, item)
		return false
	}
	s.stores[item] = true
	return true
}
