package backup

import (
	"context"
	"io"
	"maps"

	"keelson/internal/base/wire"
	"keelson/internal/storage/etcddb"
)

// UsersChangeAfter returns the segment that follows the index of a restored state, if the users, roles or the
// authentication switch changed within it. Otherwise it returns nil.
//
// A state has the users as of the segment's start, even if its keys are from later in the segment. That is normally
// a matter of seconds, but one segment covers a whole outage of the store, so the operator has to be told.
func (r *Repository) UsersChangeAfter(ctx context.Context, s *State) (*Segment, error) {
	g, err := r.Generation(ctx, s.Point.Generation)
	if err != nil {
		return nil, err
	}
	index := s.Point.Index
	var changed *Segment
	for _, l := range g.liveLogs() {
		if changed != nil || index < l.From.Index || index >= l.To.Index {
			continue
		}
		err := r.readSegments(ctx, l, func(segment Segment, payload io.Reader) error {
			if segment.From.Index != index {
				return nil
			}
			next, err := r.readPayload(segment, payload, func(item, *wire.KeyValueView) error { return nil })
			if next != nil && !maps.Equal(authByKey(next), authByKey(&s.Content)) {
				changed = &segment
			}
			return err
		})
		if !canContinue(err) { // The state does not depend on this file, so damage to it is no reason to fail.
			return nil, err
		}
	}
	return changed, nil
}

// authByKey returns the users, roles and settings of a state, by bucket and key.
func authByKey(c *etcddb.Content) map[[2]string]string {
	all := map[[2]string]string{}
	for _, e := range c.Auth {
		all[[2]string{e.Bucket, string(e.Key)}] = string(e.Value)
	}
	return all
}
