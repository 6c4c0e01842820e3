package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

const (
	pageKeys     = 5000    // keys to read per request while comparing
	pageValues   = 16      // values to read per request
	putBackKeys  = 100     // maximum keys per transaction
	putBackBytes = 1 << 20 // maximum total size of the keys and values per transaction
	// requestOverhead is more than a request needs in addition to its keys and values.
	requestOverhead = 4096

	// maxHeldBytes limits the keys and values that undo holds in memory. Each key counts keyOverhead extra bytes.
	maxHeldBytes = 1 << 30
	keyOverhead  = 256
)

// memoryBudget counts the bytes that are held in memory.
type memoryBudget int

func (b *memoryBudget) take(kv *mvccpb.KeyValue) error {
	*b += memoryBudget(len(kv.Key) + len(kv.Value) + keyOverhead)
	if *b > maxHeldBytes {
		return fmt.Errorf("the keys and values need more than %s of memory; undo several longer prefixes one by one, "+
			"or restore the whole cluster with \"etcdutl backup restore\"", humanize.IBytes(maxHeldBytes))
	}
	return nil
}

func (b *memoryBudget) release(kv *mvccpb.KeyValue) {
	*b -= memoryBudget(len(kv.Key) + len(kv.Value) + keyOverhead)
}

// change is a key whose current value or lease differs from that in the source.
type change struct {
	key   []byte
	old   *mvccpb.KeyValue // nil if the key did not exist
	lease clientv3.LeaseID // the lease to attach
	is    int64            // the current mod revision, or 0 if the key does not exist
}

// What has happened to a key since the source's revision.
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
	case ch.old == nil:
		return keyCreated
	}
	return keyChanged
}

func (ch change) losesLease() bool { return ch.old.GetLease() != int64(ch.lease) }

// The past interface is the state from which keys are restored: the cluster's history or a backup.
type past interface {
	keys() keyList // in key order
	// values returns the old key-value pair for each key, or nil if the key did not exist.
	values(keys [][]byte) ([]*mvccpb.KeyValue, error)
	// unchanged reports whether a key is known to have its old value, so that the values need not be read.
	unchanged(old, current *mvccpb.KeyValue) bool
}

// keyList is an iterator over keys.
type keyList interface {
	// first returns the current key, or nil at the end. The value may be omitted.
	first() (*mvccpb.KeyValue, error)
	next()
}

// putBack restores keys to an earlier state. It reads all the values that it needs before it writes any, so a
// compaction cannot interrupt the writing.
type putBack struct {
	c        *ctl
	client   *clientv3.Client
	flags    *undoFlags
	selected selection
	source   source
	backups  *backupReader // nil until the backups are needed

	comparison
	leases  map[int64]bool // whether each lease exists
	written int
	skipped []skippedChange
	// namespaceFile is the local copy of the Namespace object, or "" if undo has not removed that object.
	namespaceFile string
}

// skippedChange is a change that could not be made, although the others could.
type skippedChange struct {
	change
	tooLarge error // nil if the key was skipped because another client has written it
}

func (p *putBack) wasSkipped(key []byte) bool {
	return slices.ContainsFunc(p.skipped, func(s skippedChange) bool { return bytes.Equal(s.key, key) })
}

// countDeletions returns how many of the changes delete a key.
func countDeletions(changes []change) int {
	n := 0
	for _, ch := range changes {
		if ch.old == nil {
			n++
		}
	}
	return n
}

// comparison is the difference between the source and the current state.
type comparison struct {
	changes                   []change // in key order; includes newly created keys only with --delete-new
	deleted, changed, created int
	held                      memoryBudget

	// For a namespace, intact holds the objects that still have their old values, because controllers may be
	// about to delete them, and began is the revision before the comparison.
	intact []change
	began  int64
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
func (p *putBack) compare(from past) error {
	p.comparison = comparison{}
	if p.selected.namespace != nil {
		began, err := p.currentRevision()
		if err != nil {
			return err
		}
		p.began = began
	}
	then, now := from.keys(), p.pages(p.selected.keys, 0)
	if p.flags.toPrefix != "" {
		now = &keyPages{done: true} // the current keys do not matter
	}
	show := p.progress("compared", 0)
	var suspects [][]byte
	for n := 0; ; n++ {
		show(n)
		old, current, err := nextPair(then, now)
		switch {
		case err != nil:
			return err
		case old == nil && current == nil && n == 0:
			return fmt.Errorf("no such keys exist, either now or at %s; check the name and the time", p.source)
		case old == nil && current == nil:
			if err := p.compareValues(from, suspects); err != nil || p.selected.namespace == nil {
				return err
			}
			return p.checkNamespace(from)
		case old == nil && !p.flags.deleteNew:
			p.created++
		case old == nil:
			suspects = append(suspects, current.Key)
		case current == nil || p.selected.namespace != nil || !from.unchanged(old, current):
			suspects = append(suspects, old.Key)
		}
		if len(suspects) == pageValues {
			if err := p.compareValues(from, suspects); err != nil {
				return err
			}
			suspects = nil
		}
	}
}

// nextPair consumes the lowest key of two lists. A result is nil if its list does not have that key.
func nextPair(a, b keyList) (inA, inB *mvccpb.KeyValue, err error) {
	inA, err = a.first()
	if err != nil {
		return nil, nil, err
	}
	inB, err = b.first()
	if err != nil {
		return nil, nil, err
	}
	if inA != nil && inB != nil {
		switch bytes.Compare(inA.Key, inB.Key) {
		case -1:
			inB = nil
		case 1:
			inA = nil
		}
	}
	if inA != nil {
		a.next()
	}
	if inB != nil {
		b.next()
	}
	return inA, inB, nil
}

// compareValues records a change for each of the keys whose value or lease differs.
func (p *putBack) compareValues(from past, keys [][]byte) error {
	then, err := from.values(keys)
	if err != nil {
		return err
	}
	now := make([]*mvccpb.KeyValue, len(keys))
	if p.flags.toPrefix == "" {
		now, err = p.values(keys, 0)
		if err != nil {
			return err
		}
	}
	for i, key := range keys {
		old, current := then[i], now[i]
		same, err := p.same(old, current)
		if err != nil {
			return err
		}
		list := &p.changes
		switch {
		case same:
			if old == nil || p.selected.namespace == nil {
				continue
			}
			list = &p.intact
		case old == nil:
			p.created++
		case current == nil:
			p.deleted++
		default:
			p.changed++
		}
		lease, err := p.lease(old.GetLease())
		if err != nil {
			return err
		}
		if err := p.held.take(&mvccpb.KeyValue{Key: key, Value: old.GetValue()}); err != nil {
			return err
		}
		*list = append(*list, change{key, old, lease, current.GetModRevision()})
	}
	return nil
}

// same reports whether there is nothing to restore. Another lease counts only if the old one can be restored, because
// otherwise undo would merely keep a key from expiring whose owner has registered it again.
func (p *putBack) same(old, current *mvccpb.KeyValue) (bool, error) {
	switch {
	case old == nil || current == nil:
		return old == current, nil
	case !bytes.Equal(old.Value, current.Value):
		return false, nil
	case old.Lease == current.Lease:
		return true, nil
	}
	lease, err := p.lease(old.Lease)
	return int64(lease) != old.Lease, err
}

// lease returns the lease to attach to a restored key. This is the key's old lease, given by id, if it still exists.
func (p *putBack) lease(id int64) (clientv3.LeaseID, error) {
	if id == 0 || !p.flags.keepLease {
		return clientv3.NoLease, nil
	}
	if _, known := p.leases[id]; !known {
		r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
			return p.client.TimeToLive(ctx, clientv3.LeaseID(id))
		})
		if err != nil {
			return clientv3.NoLease, fmt.Errorf("look up lease %x: %w; --keep-lease=false restores keys without leases", id, err)
		}
		if p.leases == nil {
			p.leases = map[int64]bool{}
		}
		p.leases[id] = r.TTL >= 0
	}
	if !p.leases[id] {
		return clientv3.NoLease, nil
	}
	return clientv3.LeaseID(id), nil
}

// history implements the past interface using one of the cluster's uncompacted revisions.
type history struct {
	p        *putBack
	revision int64
}

func (h history) keys() keyList { return h.p.pages(h.p.selected.keys, h.revision) }

func (h history) values(keys [][]byte) ([]*mvccpb.KeyValue, error) {
	return h.p.values(keys, h.revision)
}

// unchanged can rely on revisions, because both keys come from the same store.
func (history) unchanged(old, current *mvccpb.KeyValue) bool {
	return old.ModRevision == current.ModRevision
}

// values reads keys at a revision, where 0 means the current revision. The result is nil for a missing key.
func (p *putBack) values(keys [][]byte, revision int64) ([]*mvccpb.KeyValue, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	gets := make([]clientv3.Op, len(keys))
	for i, key := range keys {
		gets[i] = clientv3.OpGet(string(key), clientv3.WithRev(revision))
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

// bounds returns the key and the range end that select a range in a request.
func bounds(r base.KeyRange) (from, end string) {
	low, high := r.Bounds()
	return cmp.Or(string(low), "\x00"), cmp.Or(string(high), "\x00")
}

// pages returns an iterator over the selected keys within a range. With revision 0, each page is read at the
// revision that is current at the time, so a compaction cannot interrupt the listing.
func (p *putBack) pages(within base.KeyRange, revision int64) *keyPages {
	from, end := bounds(within)
	return &keyPages{p: p, from: from, end: end, revision: revision}
}

// keyPages reads keys page by page, without their values.
type keyPages struct {
	p         *putBack
	from, end string
	revision  int64
	page      []*mvccpb.KeyValue
	done      bool
}

func (k *keyPages) first() (*mvccpb.KeyValue, error) {
	for len(k.page) == 0 {
		if k.done {
			return nil, nil
		}
		r, err := withinTimeout(k.p.c, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return k.p.client.Get(ctx, k.from, clientv3.WithRange(k.end), clientv3.WithRev(k.revision),
				clientv3.WithKeysOnly(), clientv3.WithLimit(pageKeys))
		})
		if err != nil {
			return nil, err
		}
		k.done = !r.More || len(r.Kvs) == 0
		for _, kv := range r.Kvs {
			k.from = string(kv.Key) + "\x00"
			if k.p.selected.contains(kv.Key) {
				k.page = append(k.page, kv)
			}
		}
	}
	return k.page[0], nil
}

func (k *keyPages) next() { k.page = k.page[1:] }

// apply makes the changes.
func (p *putBack) apply(ctx context.Context) error {
	var err error
	if p.selected.namespace != nil {
		err = p.applyNamespace(ctx)
	} else {
		err = p.write(ctx, p.changes)
	}
	if err != nil {
		return fmt.Errorf("the undo is incomplete: %w; to finish it, run the command again with %s", err, p.source.flag())
	}
	report := p.c.Stdout
	if p.c.globals.writeOut != "simple" {
		report = p.c.Stderr // so that the output stays one JSON document
	}
	deleted := countDeletions(p.changes)
	restored := len(p.changes) - deleted
	for _, s := range p.skipped {
		if s.old == nil {
			deleted--
		} else {
			restored--
		}
	}
	switch {
	case deleted <= 0:
		fmt.Fprintf(report, "put back %s\n", countKeys(restored))
	case restored <= 0:
		fmt.Fprintf(report, "deleted %s\n", countKeys(deleted))
	default:
		fmt.Fprintf(report, "put back %s and deleted %s\n", countKeys(restored), countKeys(deleted))
	}
	return p.reportSkipped()
}

// reportSkipped names the keys that were skipped, and returns an error if there are any.
func (p *putBack) reportSkipped() error {
	var result error
	largest := 0
	for _, s := range p.skipped {
		why := "it was modified in the meantime"
		switch {
		case s.tooLarge != nil:
			why = fmt.Sprintf("it does not fit in a transaction (%v)", s.tooLarge)
			largest = max(largest, p.requestBytes(s.change))
		case p.flags.toPrefix != "":
			why = "it already exists"
		}
		fmt.Fprintf(p.c.Stderr, "skipped because %s: %s\n", why, safetext.Key([]byte(p.destination(s.change))))
		result = silent(exitError)
	}
	if largest > 0 {
		return fmt.Errorf("to restore the keys that are too large, set --max-request-bytes to at least %d for both the "+
			"members and etcdctl, and run the command again with %s", largest+requestOverhead, p.source.flag())
	}
	return result
}

// requestBytes returns the size of a change in a transaction, which has the key in both the comparison and the put.
func (p *putBack) requestBytes(ch change) int {
	return 2*len(p.destination(ch)) + len(ch.old.GetValue())
}

// write applies changes in order, in as few transactions as the limits allow.
//
// Each Kubernetes object gets a revision of its own. A controller resumes an interrupted watch after the last
// revision that it has seen, so it would never learn of the remaining objects with that revision.
func (p *putBack) write(ctx context.Context, changes []change) error {
	show := p.progress("wrote", len(p.changes))
	kubernetes := kubernetesRoot(p.flags.etcdPrefix)
	for len(changes) > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		show(min(p.written, len(p.changes)))
		n, size := 0, 0
		for n < min(len(changes), putBackKeys) {
			size += p.requestBytes(changes[n])
			if n > 0 && size > putBackBytes {
				break
			}
			n++
			if strings.HasPrefix(p.destination(changes[n-1]), kubernetes) {
				break
			}
		}
		if err := p.writeBatch(changes[:n]); err != nil {
			return err
		}
		p.written += n
		changes = changes[n:]
	}
	return nil
}

// writeBatch applies changes in one transaction, and updates their revisions. If another client has modified one of
// the keys, or the member has lower limits than usual, it tries each half separately.
func (p *putBack) writeBatch(batch []change) error {
	var when []clientv3.Cmp
	var then []clientv3.Op
	for _, ch := range batch {
		key := p.destination(ch)
		// The objects of a namespace are written regardless, because controllers update them all the time.
		if p.selected.namespace == nil {
			when = append(when, clientv3.Compare(clientv3.ModRevision(key), "=", ch.is))
		}
		if ch.old == nil {
			then = append(then, clientv3.OpDelete(key))
		} else {
			then = append(then, clientv3.OpPut(key, string(ch.old.Value), clientv3.WithLease(ch.lease)))
		}
	}
	r, err := withinTimeout(p.c, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return p.client.Txn(ctx).If(when...).Then(then...).Commit()
	})
	leased := slices.ContainsFunc(batch, func(ch change) bool { return ch.lease != clientv3.NoLease })
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied) && leased:
		return fmt.Errorf("%w (attaching a key to a lease needs permission for all keys of that lease; "+
			"--keep-lease=false restores keys without leases)", err)
	case err != nil && !isTooLarge(err):
		return err
	case err == nil && r.Succeeded:
		for i := range batch {
			batch[i].is = r.Header.Revision
		}
		return nil
	case len(batch) == 1:
		p.skipped = append(p.skipped, skippedChange{batch[0], err})
		return nil
	}
	if err := p.writeBatch(batch[:len(batch)/2]); err != nil {
		return err
	}
	return p.writeBatch(batch[len(batch)/2:])
}

// destination returns the key to which a change is written.
func (p *putBack) destination(ch change) string {
	if p.flags.toPrefix == "" {
		return string(ch.key)
	}
	return p.flags.toPrefix + string(ch.key[len(p.selected.keys.Key):])
}

// isTooLarge reports whether a request exceeded a size limit of the member or of gRPC.
func isTooLarge(err error) bool {
	if _, known := errors.AsType[rpctypes.EtcdError](err); known { // A full database is also ResourceExhausted.
		return errors.Is(err, rpctypes.ErrTooManyOps) || errors.Is(err, rpctypes.ErrRequestTooLarge)
	}
	return status.Code(err) == codes.ResourceExhausted
}

func isUnimplemented(err error) bool { return status.Code(err) == codes.Unimplemented }

func isCompacted(err error) bool { return errors.Is(err, rpctypes.ErrCompacted) }
