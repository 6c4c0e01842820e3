package httpserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

	"keelson/internal/base/vfs"
)

// tcpKeepAlive is the TCP keepalive interval, which is used to detect lost connections.
const tcpKeepAlive = 30 * time.Second

// ListenOptions are options for listeners.
type ListenOptions struct {
	ReusePort    bool
	ReuseAddress bool
	// FS is used to remove an unused Unix socket.
	FS vfs.FS
}

// Listen opens a listener. The network must be "tcp" or "unix".
func Listen(ctx context.Context, network, address string, o ListenOptions) (net.Listener, error) {
	if network == "unix" {
		if err := removeSocket(o.FS, address); err != nil {
			return nil, err
		}
	}
	lc := net.ListenConfig{KeepAlive: tcpKeepAlive}
	if network == "tcp" && (o.ReusePort || o.ReuseAddress) {
		lc.Control = reuseControl(o)
	}
	return lc.Listen(ctx, network, address)
}

// removeSocket removes a socket left behind by an earlier process. It never removes other file types.
func removeSocket(files vfs.FS, address string) error {
	st, err := files.Stat(address)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && st.Mode.Type() != fs.ModeSocket:
		return fmt.Errorf(
			"cannot listen on unix socket %s: the file exists and is not a socket (mode %s); remove it or choose another path",
			address,
			st.Mode,
		)
	case err == nil:
		err = files.Remove(address)
	}
	if err != nil {
		return fmt.Errorf("cannot remove old socket: %w", err)
	}
	return nil
}
