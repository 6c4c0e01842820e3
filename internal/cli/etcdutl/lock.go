package etcdutl

import (
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
)

// lockRetryInterval is the delay between attempts to acquire the lock.
const lockRetryInterval = 100 * time.Millisecond

// lock acquires the member's lock file, so that the member cannot start while the command runs. It waits up to
// --timeout.
func (u *utl) lock(p datadir.Dirs) (io.Closer, error) {
	begin := u.Clock.Now()
	for {
		l, err := u.FS.Lock(path.Join(p.Member, "LOCK"))
		if !errors.Is(err, vfs.ErrLocked) {
			return l, err
		}
		if u.timeout > 0 && u.Clock.Now().Sub(begin) >= u.timeout {
			return nil, fmt.Errorf("%s is in use by a running member: stop it first: %w", p.Data, err)
		}
		timer := u.Clock.NewTimer(lockRetryInterval)
		<-timer.C()
	}
}
