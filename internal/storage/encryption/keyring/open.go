package keyring

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

const (
	startTimeout = 5 * time.Minute // how long Open waits for a KMS
	startRetry   = 5 * time.Second
)

// Options configures Open and Unlock.
type Options struct {
	FS      vfs.FS
	Member  string // the member's directory, which must exist
	Sources Sources
	Clock   clock.Clock
	Logger  *zap.Logger

	// Dependencies of the key sources.
	Getenv     func(name string) string
	RunProgram RunFunc
	Dial       DialFunc // if nil, a net.Dialer is used

	// The remaining fields are only used by Open.

	// Empty means that the member has no data yet, so it is fully encrypted from the start.
	Empty    bool
	Refresh  time.Duration // time between two reads of the first source; must be positive
	Rotation time.Duration // age at which a new data key is generated; 0 means never
	DataDirs []string      // a key file inside any of these directories causes a warning
	// AskForTime is called each time Open is about to wait, to extend the service manager's startup
	// timeout.
	AskForTime func()
}

// Open reads the keyring and unwraps the data keys, or generates the first data key if there are none.
// Changes to an existing keyring are left to Run, because startup may still fail, except that "plain"
// takes effect immediately. Open waits up to five minutes for a KMS. It returns nil for a member
// without encryption.
func Open(ctx context.Context, o Options) (*Ring, error) {
	entries, copyIn, err := read(o.FS, o.Member)
	if err != nil {
		return nil, err
	}
	if len(entries) == 0 && (o.Sources.Plain || len(o.Sources.list) == 0) {
		return nil, nil
	}
	if len(entries) > 0 || !o.Empty {
		if err := o.checkStrict(entries); err != nil {
			return nil, err
		}
	}
	if copyIn != "" {
		o.Logger.Warn("the keyring is lost; using the copy in a checkpoint", zap.String("checkpoint", copyIn))
	}
	o.warnOfKeysInside()
	o.warnOfExposedKeys()
	r := &Ring{o: o}
	for giveUp := o.Clock.Now().Add(startTimeout); ; {
		err := r.start(ctx, entries, copyIn != "")
		if err == nil {
			return r, nil
		}
		left := giveUp.Sub(o.Clock.Now())
		if !errors.As(err, new(unavailable)) || left <= 0 {
			return nil, err
		}
		o.Logger.Warn(
			"waiting for the KMS, which has the key of the data directory",
			zap.Error(err),
			zap.Duration("give-up-after", left),
		)
		if o.AskForTime != nil {
			o.AskForTime()
		}
		if !sleep(ctx, o.Clock, startRetry) {
			return nil, lifecycle.Cause(ctx)
		}
	}
}

// start unwraps the data keys, or generates the first data key. It writes the keyring file if that was lost.
func (r *Ring) start(ctx context.Context, entries []Entry, lost bool) error {
	if len(entries) == 0 {
		if r.o.Empty {
			return r.update(ctx, makeStrict)
		}
		return r.update(ctx, whatIsDue)
	}
	data, err := r.o.unwrap(ctx, entries)
	if err != nil {
		return err
	}
	if lost { // write the file before a plaintext checkpoint can replace the checkpoint that holds the copy
		if err := write(r.o.FS, r.o.Member, entries); err != nil {
			return err
		}
	}
	r.use(data)
	if r.o.Sources.Plain && IsStrict(entries) {
		r.refresh(ctx) // if this fails, the member goes on encrypting until Run succeeds
	}
	return nil
}

// Unlock returns the data keys of a stopped member. It makes one attempt and writes nothing. It
// returns nil for a member that is not encrypted.
func Unlock(ctx context.Context, o Options) (*encryption.Keys, error) {
	entries, _, err := read(o.FS, o.Member)
	if err != nil {
		return nil, err
	}
	if err := o.checkStrict(entries); err != nil || len(entries) == 0 {
		return nil, err
	}
	data, err := o.unwrap(ctx, entries)
	if err != nil {
		return nil, err
	}
	r := &Ring{o: o}
	r.use(data)
	return r.Keys(), nil
}

// unwrap returns the data keys from the first source that has their outer key.
func (o *Options) unwrap(ctx context.Context, entries []Entry) ([]dataKey, error) {
	newest := entries[len(entries)-1]
	locked := fmt.Sprintf("the data directory is encrypted under the key %q (%s)", newest.Key, newest.Source)
	if len(o.Sources.list) == 0 {
		return nil, errors.New(locked + "; start with --encryption-key and that key")
	}
	var all []error
	for i, s := range o.Sources.list {
		if (s.kind == fromKMS) != (newest.Source == fromKMS) {
			continue
		}
		data, err := s.unwrap(ctx, o, entries)
		if err == nil {
			for j := range data {
				data[j].stale = i > 0
			}
			return data, nil
		}
		all = append(all, s.explain(err))
	}
	if all == nil {
		return nil, errors.New(locked + "; add that source to --encryption-key")
	}
	return nil, fmt.Errorf("%s: %w", locked, errors.Join(all...))
}

func (s source) unwrap(ctx context.Context, o *Options, entries []Entry) ([]dataKey, error) {
	outer, err := s.look(ctx, o)
	if err != nil {
		return nil, err
	}
	data := make([]dataKey, len(entries))
	for i, e := range entries {
		data[i].Entry = e
		payload, err := outer.unwrap(ctx, e)
		if err != nil {
			return nil, err
		}
		if err := data[i].setPayload(payload); err != nil {
			return nil, err
		}
		if data[i].Strict != data[0].Strict || data[i].ringID != data[0].ringID {
			return nil, fmt.Errorf("data key %d comes from another keyring; %s", e.Number, editedHint)
		}
	}
	return data, nil
}

// warnOfKeysInside warns about key files inside a data directory, because any copy of the directory
// would include the key.
func (o *Options) warnOfKeysInside() {
	for _, s := range o.Sources.list {
		for _, dir := range o.DataDirs {
			if s.kind == fromFile && isInside(dir, s.place) {
				o.Logger.Warn("the key file is inside the data that it protects: a copy of the directory has the key, too",
					zap.String("key-file", s.place), zap.String("directory", dir))
			}
		}
	}
}

// warnOfExposedKeys warns about key files that every user can read or write, or that the group can
// write. The group may read them, because that is how Kubernetes shares a secret with a pod's user.
func (o *Options) warnOfExposedKeys() {
	const exposed = 0o026
	if runtime.GOOS == "windows" { // the mode does not show which users have access
		return
	}
	for _, s := range o.Sources.list {
		if s.kind != fromFile {
			continue
		}
		info, err := o.FS.Stat(s.place) // an error is reported when the file is read
		if err == nil && info.Mode&exposed != 0 {
			o.Logger.Warn("other users have access to the key file; restrict it with chmod 600",
				zap.String("key-file", s.place), zap.Stringer("mode", info.Mode))
		}
	}
}

func isInside(dir, name string) bool {
	dir, err := filepath.Abs(dir)
	name, err2 := filepath.Abs(name)
	rel, err3 := filepath.Rel(dir, name)
	return errors.Join(err, err2, err3) == nil && filepath.IsLocal(rel)
}
