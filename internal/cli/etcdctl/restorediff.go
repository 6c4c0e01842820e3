package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base"
)

const (
	pageKeys     = 5000      // keys to read per request while comparing
	pageValues   = 16        // values to read per request
	putBackKeys  = 100       // maximum keys per transaction
	putBackBytes = 1 << 20   // maximum total size of the values per transaction
	maxChanges   = 1_000_000 // maximum changes to hold in memory
)

// change is a key whose current state differs from its state at the target revision.
type change struct {
	key []byte
	was int64 // mod revision at the target revision, or 0 if the key did not exist
	is  int64 // current mod revision, or 0 if the key does not exist
}

// What has happened to a key since the target revision.
const (
	keyDeleted = "deleted"
	keyChanged = "changed"
	keyCreated = "created"
)

func (ch change) sign() string {
	return map[string]string{keyDeleted: "+", keyChanged: "~", keyCreated: "-"}[ch.word()]
}

// word returns keyDeleted, keyChanged or keyCreated.
func (ch change) word() string {
	switch {
	case ch.is == 0:
		return keyDeleted
	case ch.was == 0:
		return keyCreated
	}
	return keyChanged
}

// The past interface is the source from which keys are restored: the cluster's history or a backup.
type past interface {
	keys() keyList // in key order
	// values returns the old key-value pair for each change, or nil if the key did not exist.
	values(some []change) ([]*mvccpb.KeyValue, error)
}

// keyList is an iterator over keys.
type keyList interface {
	// first returns the current key, or nil at the end. The value may be omitted.
	first() (*mvccpb.KeyValue, error)
	next()
}

// putBack restores keys to their state at a target revision.
type putBack struct {
	c        *ctl
	client   *clientv3.Client
	flags    *undoFlags
	key      string
	revision int64
	when     time.Time // time of the revision; zero if the user specified a revision
	past     past

	changes                   []change // in key order; includes newly created keys only with --delete-new
	deleted, changed, created int
	skipped                   [][]byte // keys that another client modified in the meantime
}

// progressInterval is the delay before the first progress message, and between subsequent ones.
const progressInterval = 5 * time.Second

// progress returns a function that the caller invokes with the number of keys done so far. That function
// periodically prints the number to stderr. Pass a total of 0 if the total is unknown.
func (p *putBack) progress(verb string, total int) func(done int) {
	last := p.c.Clock.Now()
	return func(done int) {
		now := p.c.Clock.Now()
		if now.Sub(last) < progressInterval || done < putBackKeys {
			return
		}
		last = now
		count := countKeys(done)
		if total > 0 {
			count = humanize.Comma(int64(done)) + " of " + countKeys(total)
		}
		fmt.Fprintln(p.c.Stderr, verb, count)
	}
}

// compare finds the changes. Both states are read page by page.
func (p *putBack) compare() error {
	then, now := p.past.keys(), p.pages(0)
	if p.flags.toPrefix != "" {
		now = &keyPages{done: true} // the current keys do not matter
	}
	show := p.progress("compared", 0)
	for n := 0; ; n++ {
		show(n)
		old, err := then.first()
		if err != nil {
			return err
		}
		current, err := now.first()
		if err != nil {
			return err
		}
		order := 0
		switch {
		case old == nil && current == nil:
			return p.dropUnchanged()
		case old == nil:
			order = 1
		case current == nil:
			order = -1
		default:
			order = bytes.Compare(old.Key, current.Key)
		}
		switch {
		case order < 0:
			p.deleted++
			p.changes = append(p.changes, change{key: old.Key, was: old.ModRevision})
		case order > 0:
			p.created++
			if p.flags.deleteNew {
				p.changes = append(p.changes, change{key: current.Key, is: current.ModRevision})
			}
		case old.ModRevision != current.ModRevision:
			p.changed++
			p.changes = append(p.changes, change{key: old.Key, was: old.ModRevision, is: current.ModRevision})
		}
		if order <= 0 {
			then.next()
		}
		if order >= 0 {
			now.next()
		}
		if len(p.changes) > maxChanges {
			return fmt.Errorf(
				"more than %s keys have changed; choose a longer prefix, or restore a snapshot",
				humanize.Comma(maxChanges),
			)
		}
	}
}

// dropUnchanged drops the changes for keys that were rewritten but still have their old value.
func (p *putBack) dropUnchanged() error {
	kept, show := p.changes[:0], p.progress("compared the values of", len(p.changes))
	for rest := p.changes; len(rest) > 0; {
		show(len(p.changes) - len(rest))
		some := rest[:min(len(rest), pageValues)]
		rest = rest[len(some):]
		changed := slices.DeleteFunc(slices.Clone(some), func(ch change) bool { return ch.word() != keyChanged })
		then, err := p.past.values(changed)
		if err != nil {
			return err
		}
		now, err := p.values(changed, func(ch change) int64 { return ch.is })
		if err != nil {
			return err
		}
		for _, ch := range some {
			if ch.word() == keyChanged {
				was, is := then[0], now[0]
				then, now = then[1:], now[1:]
				if was != nil && is != nil && bytes.Equal(was.Value, is.Value) {
					p.changed--
					continue
				}
			}
			kept = append(kept, ch)
		}
	}
	p.changes = kept
	return nil
}

// history implements the past interface using the cluster's uncompacted revisions.
type history struct{ *putBack }

func (h history) keys() keyList { return h.pages(h.revision) }

func (h history) values(some []change) ([]*mvccpb.KeyValue, error) {
	return h.putBack.values(some, func(change) int64 { return h.revision })
}

// values reads the key of each change at the revision that the callback selects. The result is nil for a key
// that does not exist at that revision.
func (p *putBack) values(some []change, revision func(change) int64) ([]*mvccpb.KeyValue, error) {
	if len(some) == 0 {
		return nil, nil
	}
	gets := make([]clientv3.Op, len(some))
	for i, ch := range some {
		gets[i] = clientv3.OpGet(string(ch.key), clientv3.WithRev(revision(ch)))
	}
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return p.client.Txn(ctx).Then(gets...).Commit()
	})
	if err != nil {
		return nil, err
	}
	values := make([]*mvccpb.KeyValue, len(gets))
	for i, one := range r.Responses {
		if kvs := one.GetResponseRange().GetKvs(); len(kvs) > 0 {
			values[i] = kvs[0]
		}
	}
	return values, nil
}

// pages returns an iterator over the keys at the given revision, where 0 means the current revision.
func (p *putBack) pages(revision int64) *keyPages {
	from, end := p.keyRange().Bounds()
	return &keyPages{
		c:        p.c,
		client:   p.client,
		from:     cmp.Or(string(from), "\x00"),
		end:      cmp.Or(string(end), "\x00"),
		revision: revision,
	}
}

func (p *putBack) keyRange() base.KeyRange {
	r := base.KeyRange{Key: []byte(p.key)}
	if p.flags.prefix {
		r.End = []byte(clientv3.GetPrefixRangeEnd(p.key))
	}
	return r
}

// keyPages reads the keys of a range page by page, without their values. All pages are read at the same revision.
type keyPages struct {
	c         *ctl
	client    *clientv3.Client
	from, end string
	revision  int64
	page      []*mvccpb.KeyValue
	done      bool
}

// first returns the current key, or nil at the end.
func (k *keyPages) first() (*mvccpb.KeyValue, error) {
	if len(k.page) > 0 {
		return k.page[0], nil
	}
	if k.done {
		return nil, nil
	}
	r, err := withinTimeout(k.c, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return k.client.Get(
			ctx,
			k.from,
			clientv3.WithRange(k.end),
			clientv3.WithRev(k.revision),
			clientv3.WithKeysOnly(),
			clientv3.WithLimit(pageKeys),
		)
	})
	if err != nil {
		return nil, err
	}
	if k.revision == 0 {
		k.revision = r.Header.Revision
	}
	k.page, k.done = r.Kvs, !r.More
	if len(k.page) == 0 {
		return nil, nil
	}
	k.from = string(k.page[len(k.page)-1].Key) + "\x00"
	return k.page[0], nil
}

func (k *keyPages) next() { k.page = k.page[1:] }

// apply makes the changes.
func (p *putBack) apply() error {
	progress, show := 0, p.progress("wrote", len(p.changes))
	var batch []write
	size := 0
	flush := func() error {
		err := p.write(batch)
		progress += len(batch)
		batch, size = nil, 0
		return err
	}
	for rest := p.changes; len(rest) > 0; {
		some := rest[:min(len(rest), pageValues)]
		rest = rest[len(some):]
		show(progress)
		writes, err := p.read(some)
		if err != nil {
			return p.unfinished(progress, err)
		}
		for _, w := range writes {
			if len(batch) == putBackKeys || size+w.size > putBackBytes && len(batch) > 0 {
				if err := flush(); err != nil {
					return p.unfinished(progress, err)
				}
			}
			batch, size = append(batch, w), size+w.size
		}
	}
	if err := flush(); err != nil {
		return p.unfinished(progress, err)
	}
	fmt.Fprintf(p.c.Stdout, "put back %s\n", countKeys(len(p.changes)-len(p.skipped)))
	if len(p.skipped) == 0 {
		return nil
	}
	why := "it was modified in the meantime"
	if p.flags.toPrefix != "" {
		why = "it already exists"
	}
	for _, key := range p.skipped {
		fmt.Fprintf(p.c.Stderr, "skipped because %s: %s\n", why, shownKey(key))
	}
	return silent(exitError)
}

func (p *putBack) unfinished(done int, err error) error {
	return fmt.Errorf("restored %d of %d keys; run the command again to restore the rest: %w", done, len(p.changes), err)
}

// A write is a single change together with the condition under which it is applied.
type write struct {
	key  []byte
	when clientv3.Cmp
	then clientv3.Op
	size int
}

// read fetches the old values for the given changes.
func (p *putBack) read(some []change) ([]write, error) {
	values, err := p.past.values(some)
	if err != nil {
		return nil, err
	}
	writes := make([]write, len(some))
	for i, ch := range some {
		target := string(ch.key)
		if p.flags.toPrefix != "" {
			target = p.flags.toPrefix + target[len(p.key):]
		}
		w := write{
			key:  []byte(target),
			when: clientv3.Compare(clientv3.ModRevision(target), "=", ch.is),
			then: clientv3.OpDelete(target),
		}
		if old := values[i]; old != nil {
			w.size = len(old.Value)
			w.then = clientv3.OpPut(target, string(old.Value), clientv3.WithLease(p.lease(old.Lease)))
		}
		writes[i] = w
	}
	return writes, nil
}

// lease returns the lease to attach to a restored key. This is the key's old lease, given by id, if
// --keep-lease is set and that lease is still alive. Otherwise the key gets no lease.
func (p *putBack) lease(id int64) clientv3.LeaseID {
	if id == 0 || !p.flags.keepLease {
		return clientv3.NoLease
	}
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
		return p.client.TimeToLive(ctx, clientv3.LeaseID(id))
	})
	if err != nil || r.TTL <= 0 {
		return clientv3.NoLease
	}
	return clientv3.LeaseID(id)
}

// write applies a batch in one transaction. If that fails because another client has modified one of the keys,
// it retries each key separately.
func (p *putBack) write(batch []write) error {
	if len(batch) == 0 {
		return nil
	}
	var when []clientv3.Cmp
	var then []clientv3.Op
	for _, w := range batch {
		when, then = append(when, w.when), append(then, w.then)
	}
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return p.client.Txn(ctx).If(when...).Then(then...).Commit()
	})
	switch {
	case err != nil || r.Succeeded:
		return err
	case len(batch) == 1:
		p.skipped = append(p.skipped, batch[0].key)
		return nil
	}
	for i := range batch {
		if err := p.write(batch[i : i+1]); err != nil {
			return err
		}
	}
	return nil
}

func isUnimplemented(err error) bool { return status.Code(err) == codes.Unimplemented }

func isCompacted(err error) bool { return errors.Is(err, rpctypes.ErrCompacted) }
