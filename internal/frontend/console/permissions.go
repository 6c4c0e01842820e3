package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
)

// span is the half-open key range [from, to). If the to field is empty, the range is unbounded.
type span struct{ from, to string }

func spanOf(r base.KeyRange) span {
	from, to := r.Bounds()
	return span{cmp.Or(string(from), "\x00"), string(to)}
}

func prefixSpan(prefix Key) span { return spanOf(base.PrefixRange([]byte(prefix))) }

func (s span) isEmpty() bool { return s.to != "" && s.from >= s.to }

func (s span) intersect(o span) span {
	return span{max(s.from, o.from), min(cmp.Or(s.to, o.to), cmp.Or(o.to, s.to))}
}

// end returns the range_end to use in a request for the span.
func (s span) end() []byte { return []byte(cmp.Or(s.to, "\x00")) }

// merge sorts spans, and joins those that overlap or touch.
func merge(all []span) (merged []span) {
	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, s := range all {
		n := len(merged) - 1
		switch {
		case n < 0 || merged[n].to != "" && merged[n].to < s.from:
			merged = append(merged, s)
		case s.to == "" || merged[n].to != "" && merged[n].to < s.to:
			merged[n].to = s.to
		}
	}
	return merged
}

// readable caches the key ranges that a user may read. It enforces nothing. It only tells the console
// what to request, because members reject a whole range if any part of it is forbidden.
type readable struct {
	spans []span
	at    time.Time
}

// readableTTL is how long permissions are cached, because reading them adds entries to the raft log.
const readableTTL = 30 * time.Second

// readableParts returns the parts of a span that the user may read, in order.
func (x *call) readableParts(ctx context.Context, whole span) ([]span, error) {
	_, err := x.kv().Range(
		ctx,
		&pb.RangeRequest{Key: []byte(whole.from), RangeEnd: whole.end(), CountOnly: true, Serializable: true},
	)
	if !isDenied(err) || x.User == "" {
		return []span{whole}, nil
	}
	r := x.readable.Load()
	if r == nil || x.now().Sub(r.at) > readableTTL {
		if r != nil { // without a leader, time out quickly and keep the cached permissions
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, memberTimeout)
			defer cancel()
		}
		spans, err := x.permittedSpans(ctx)
		if err != nil && r == nil {
			return nil, err
		} else if err != nil {
			spans = r.spans
		}
		r = &readable{spans, x.now()}
		x.readable.Store(r)
	}
	var parts []span
	for _, s := range r.spans {
		s = s.intersect(whole)
		if !s.isEmpty() {
			parts = append(parts, s)
		}
	}
	if len(parts) == 0 {
		return nil, err
	}
	return parts, nil
}

func (x *call) permittedSpans(ctx context.Context) ([]span, error) {
	auth := pb.NewAuthClient(x.Cluster)
	user, err := auth.UserGet(ctx, &pb.AuthUserGetRequest{Name: x.User})
	if err != nil {
		return nil, err
	}
	var all []span
	for _, name := range user.Roles {
		role, err := auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: name})
		if err != nil {
			return nil, err
		}
		for _, p := range role.Perm {
			if s := spanOf(base.KeyRange{Key: p.Key, End: p.RangeEnd}); p.PermType != authpb.Permission_WRITE && !s.isEmpty() {
				all = append(all, s)
			}
		}
	}
	return merge(all), nil
}

// count returns the number of keys that lie both in the within span and in one of the given parts.
func (x *call) count(ctx context.Context, parts []span, within span) (n int64, err error) {
	for _, s := range parts {
		s = s.intersect(within)
		if s.isEmpty() {
			continue
		}
		a, err := x.kv().Range(
			ctx,
			&pb.RangeRequest{Key: []byte(s.from), RangeEnd: s.end(), CountOnly: true, Serializable: true},
		)
		if err != nil {
			return 0, err
		}
		n += a.Count
	}
	return n, nil
}
