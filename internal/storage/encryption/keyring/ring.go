package keyring

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/storage/encryption"
)

// kmsRetry is the interval between calls to a failing KMS, as in kube-apiserver.
const kmsRetry = 10 * time.Second

// Ring is the keyring of a running member. All methods may be called from any goroutine. A nil *Ring
// stands for no encryption.
type Ring struct {
	o    Options
	keys encryption.Keys

	// The changing mutex is held for the whole of a keyring update, including the waits for the first
	// source and for the disk.
	changing sync.Mutex

	state struct {
		sync.Mutex
		data     []dataKey // oldest first; replaced as a whole while the changing mutex is held
		err      error     // result of the last update
		failures uint64
	}
}

type dataKey struct {
	Entry
	secret [encryption.DataKeyBytes]byte
	ringID ringID // zero unless the key is strict
	// stale means that the first source has to wrap this data key again.
	stale bool
}

// Keys returns the data keys for the stores, or nil if there is no encryption. Later changes to the keyring
// are reflected in the returned Keys.
func (r *Ring) Keys() *encryption.Keys {
	if r == nil {
		return nil
	}
	return &r.keys
}

// Run updates the keyring immediately and then periodically, until ctx is canceled.
func (r *Ring) Run(ctx context.Context) {
	for r != nil && ctx.Err() == nil {
		r.refresh(ctx)
		sleep(ctx, r.o.Clock, r.pause())
	}
}

// pause returns the time until the next update.
func (r *Ring) pause() time.Duration {
	if r.Status().Err != nil && r.o.Sources.list[0].kind == fromKMS {
		return min(r.o.Refresh, kmsRetry)
	}
	return r.o.Refresh
}

func sleep(ctx context.Context, c clock.Clock, d time.Duration) bool {
	return lifecycle.New(c).Sleep(ctx, d)
}

// refresh updates the keyring. It logs a failure only if it differs from the previous one.
func (r *Ring) refresh(ctx context.Context) {
	before := r.Status().Err
	err := r.update(ctx, whatIsDue)
	switch {
	case err == nil && before != nil:
		r.o.Logger.Info("the keyring is up to date again")
	case err != nil && ctx.Err() == nil && (before == nil || before.Error() != err.Error()):
		r.o.Logger.Warn(
			"cannot update the keyring; the member goes on with its data keys, but may not start again",
			zap.Error(err),
		)
	}
}

// Rotate generates a new data key. Files encrypted under older keys become outdated; see encryption.Keys.Outdated.
func (r *Ring) Rotate(ctx context.Context) error {
	if r == nil || r.o.Sources.Plain {
		return errors.New("this member does not encrypt: start it with --encryption-key")
	}
	return r.update(ctx, rotate)
}

// change is what an update is asked to do, in addition to what is due.
type change int

const (
	whatIsDue  change = iota
	rotate            // add a data key that makes the older ones outdated
	makeStrict        // rotate, and make all data keys strict
)

// update reads the first source and changes the keyring if something is due.
func (r *Ring) update(ctx context.Context, c change) error {
	r.changing.Lock()
	defer r.changing.Unlock()
	before := r.data()
	after, err := r.next(ctx, before, c)
	if err != nil {
		err = r.o.Sources.list[0].explain(err)
	} else if after != nil {
		err = r.replace(after)
	}
	if ctx.Err() == nil {
		r.note(err)
	}
	if err != nil || after == nil {
		return err
	}
	now := after[len(after)-1]
	if len(after) > len(before) {
		r.o.Logger.Info("made a new data key", zap.Uint32("number", now.Number), zap.String("encryption-key", now.Key))
	}
	if len(before) > 0 && before[len(before)-1].Key != now.Key {
		r.o.Logger.Info(
			fmt.Sprintf(
				"the key that protects this member is now %q; %q is no longer needed here",
				now.Key,
				before[len(before)-1].Key,
			),
		)
	}
	return nil
}

// next returns all data keys, wrapped with the current outer key. It adds a new data key if a rotation is
// due. It returns nil if nothing changes.
func (r *Ring) next(ctx context.Context, data []dataKey, c change) ([]dataKey, error) {
	first := r.o.Sources.list[0]
	outer, err := first.look(ctx, &r.o)
	if err != nil {
		return nil, err
	}
	data = slices.Clone(data)
	if c != whatIsDue || r.rotationDue(data) {
		k := dataKey{
			Entry: Entry{Number: 1, Created: r.o.Clock.Now().UTC().Truncate(time.Second)},
			stale: true,
		}
		if n := len(data); n > 0 {
			k.Number, k.Rewrite = data[n-1].Number+1, c != whatIsDue
			k.Strict, k.ringID = data[n-1].Strict, data[n-1].ringID
		}
		_, _ = rand.Read(k.secret[:]) // it never fails
		data = append(data, k)
	}
	if c == makeStrict || r.o.Sources.Plain {
		setStrict(data, c == makeStrict)
	}
	changed := false
	for i := range data {
		k := &data[i]
		if !k.stale && k.Source == first.kind && outer.current(k.Entry) {
			continue
		}
		if err := wrap(ctx, outer, k); err != nil {
			return nil, err
		}
		k.Source, k.stale, changed = first.kind, false, true
	}
	if !changed {
		return nil, nil
	}
	return data, nil
}

// wrap wraps a data key, then unwraps it to prove that the member will be able to restart. A KMS may
// permit encryption but not decryption.
func wrap(ctx context.Context, outer outerKeys, k *dataKey) error {
	if err := outer.wrap(ctx, &k.Entry, k.payload()); err != nil {
		return err
	}
	payload, err := outer.unwrap(ctx, k.Entry)
	if err != nil {
		return fmt.Errorf("what it encrypts cannot be decrypted: %w", err)
	}
	if subtle.ConstantTimeCompare(payload, k.payload()) == 0 {
		return errors.New("it decrypts to something else than it has encrypted")
	}
	return nil
}

// rotationDue reports whether a new data key is due. A creation time far in the future also counts,
// because it means that the clock was wrong.
func (r *Ring) rotationDue(data []dataKey) bool {
	switch {
	case r.o.Sources.Plain:
		return false
	case len(data) == 0:
		return true
	}
	return r.o.Rotation > 0 && r.o.Clock.Now().Sub(data[len(data)-1].Created).Abs() >= r.o.Rotation
}

// forgetAfter is how long a data key is kept after the next one was made. A file that is being written
// may still need it, although the file has no header yet.
const forgetAfter = time.Hour

// Forget removes each data key that no file uses, once an hour has passed since the next data key was
// generated. If new files are plaintext, it removes all unused keys immediately. The function argument
// reports whether any file uses the data key with the given number.
func (r *Ring) Forget(used func(number uint32) bool) error {
	if r == nil {
		return nil
	}
	r.changing.Lock()
	defer r.changing.Unlock()
	data, now := r.data(), r.o.Clock.Now()
	var kept []dataKey
	rewrite := false // the Rewrite flag of a removed key passes to the next key that is kept
	for i, k := range data {
		k.Rewrite = k.Rewrite || rewrite
		rewrite = false
		isNewest := i == len(data)-1
		if used(k.Number) || r.keys.Enabled() && (isNewest || now.Sub(data[i+1].Created) < forgetAfter) {
			kept = append(kept, k)
		} else {
			rewrite = k.Rewrite
		}
	}
	if len(kept) == len(data) {
		return nil
	}
	return r.replace(kept)
}

// replace writes the keyring, and then lets new files use it. The caller must hold r.changing.
func (r *Ring) replace(data []dataKey) error {
	if err := write(r.o.FS, r.o.Member, entriesOf(data)); err != nil {
		return fmt.Errorf("keyring: %w", err)
	}
	r.use(data)
	return nil
}

func entriesOf(data []dataKey) []Entry {
	entries := make([]Entry, len(data))
	for i, k := range data {
		entries[i] = k.Entry
	}
	return entries
}

// use gives the data keys to the stores.
func (r *Ring) use(data []dataKey) {
	keys := make([]encryption.DataKey, len(data))
	var current, oldest uint32
	for i, k := range data {
		keys[i] = encryption.DataKey{Number: k.Number, Secret: k.secret}
		if k.Rewrite {
			oldest = k.Number
		}
		if !r.o.Sources.Plain || k.Strict { // plaintext that is written under a strict keyring could not be read
			current = k.Number
		}
	}
	entries := entriesOf(data)
	r.keys.SetStrict(IsStrict(entries))
	r.keys.Set(keys, current, oldest, encode(entries))
	r.state.Lock()
	defer r.state.Unlock()
	r.state.data = data
}

func (r *Ring) data() []dataKey {
	r.state.Lock()
	defer r.state.Unlock()
	return r.state.data
}

func (r *Ring) note(err error) {
	r.state.Lock()
	defer r.state.Unlock()
	r.state.err = err
	if err != nil {
		r.state.failures++
	}
}

// Status is the state of a keyring, for operators and metrics. It is zero without encryption.
type Status struct {
	Encrypting bool          // new files are encrypted
	Key        string        // ID of the outer key that protects the data keys
	DataKeys   int           // number of data keys
	Age        time.Duration // age of the newest data key
	Source     string        // file, env, command or kms
	Err        error         // why the last update of the keyring failed; nil if it succeeded
	Failures   uint64        // number of failed updates
}

// Status returns the state.
func (r *Ring) Status() Status {
	if r == nil {
		return Status{}
	}
	r.state.Lock()
	defer r.state.Unlock()
	s := Status{
		Encrypting: !r.o.Sources.Plain,
		DataKeys:   len(r.state.data),
		Source:     r.o.Sources.list[0].kind,
		Err:        r.state.err,
		Failures:   r.state.failures,
	}
	if s.DataKeys > 0 {
		newest := r.state.data[s.DataKeys-1]
		s.Key, s.Age = newest.Key, r.o.Clock.Now().Sub(newest.Created)
	}
	return s
}
