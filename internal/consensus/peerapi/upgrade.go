package peerapi

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
)

// An HTTP request passes through three goroutines of net/http's client and two of its server, which costs
// several times as much as a renewal. A request for renewals therefore offers to upgrade its connection.
// A leader that accepts sends status 101 and the results, and then serves further batches on the connection:
//
//	request    | BE16 n | n lease IDs |
//	response   | n results |
//
// One batch is in flight at a time, and the goroutine that has the batch writes and reads the connection
// itself. There is no encoding for errors. Either side closes the connection instead, and the follower
// repeats the batch as an HTTP request. Proxies and members that ignore the offer just respond with status 200.

const (
	renewalProtocol = "keelson-renewals-1"
	upgradeResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + renewalProtocol +
		"\r\n\r\n"
	countBytes = 2

	// The leader closes a connection that has been idle for upgradedIdle, like any other connection to its peer port.
	// The follower stops using the connection a little earlier.
	upgradedIdle = 5 * time.Second
	keptIdle     = 4500 * time.Millisecond
	// keptAge limits the use of a busy connection, so that a new certificate takes effect.
	keptAge = time.Minute
)

// serveUpgraded accepts an upgrade and sends the results of the first batch. It then serves further batches
// until one fails, the connection is idle or the member stops.
func (h *handler) serveUpgraded(conn net.Conn, r *bufio.Reader, first []int64) {
	ctx := h.local.Context()
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	response := appendNumbers([]byte(upgradeResponse), first)
	for {
		if err := conn.SetDeadline(clock.Real{}.Now().Add(upgradedIdle)); err != nil {
			return
		}
		if _, err := conn.Write(response); err != nil {
			return
		}
		ids, err := readBatch(r)
		if err != nil {
			return
		}
		ttls, err := h.local.RenewLeasesHere(ctx, ids)
		if err != nil {
			return
		}
		response = appendNumbers(response[:0], ttls)
	}
}

// readBatch reads one request from an upgraded connection.
func readBatch(r io.Reader) ([]base.LeaseID, error) {
	var count [countBytes]byte
	if _, err := io.ReadFull(r, count[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(count[:]))
	if n > MaxRenewals {
		return nil, fmt.Errorf("a batch of %d renewals is too large", n)
	}
	b := make([]byte, n*numberBytes)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, err
	}
	return decodeNumbers[base.LeaseID](b)
}

// keptConn is a Client's upgraded connection. One is enough, because there is one leader and batches rarely
// overlap. A batch that finds the connection in use is sent as an ordinary HTTP request.
type keptConn struct {
	mu     sync.Mutex
	busy   bool // a batch has acquired the connection, and with it the fields below
	closed bool // CloseRenewals was called

	conn         io.ReadWriteCloser // nil if there is no connection
	url          string
	opened, used time.Time
}

// acquire reserves the connection, or the right to open it. It returns false if another batch has done so.
func (k *keptConn) acquire() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.busy || k.closed {
		return false
	}
	k.busy = true
	return true
}

func (k *keptConn) release() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.busy = false
	if k.closed {
		k.close()
	}
}

// renew sends a batch on the connection. It returns false if there is no usable connection to url, or if the
// batch failed.
func (k *keptConn) renew(ctx context.Context, url string, ids []base.LeaseID) (ttls []int64, ok bool) {
	now := clock.Real{}.Now()
	if now.Sub(k.used) > keptIdle || now.Sub(k.opened) > keptAge {
		k.close()
	}
	if k.conn == nil || k.url != url {
		return nil, false
	}
	request := make([]byte, countBytes, countBytes+len(ids)*numberBytes)
	binary.BigEndian.PutUint16(request, uint16(len(ids)))
	ttls, err := k.exchange(ctx, appendNumbers(request, ids), len(ids))
	return ttls, err == nil
}

// adopt replaces the connection with one that has just been upgraded, and reads the n results of its first batch.
func (k *keptConn) adopt(ctx context.Context, url string, conn io.ReadWriteCloser, n int) ([]int64, error) {
	k.close()
	k.conn, k.url, k.opened = conn, url, clock.Real{}.Now()
	ttls, err := k.exchange(ctx, nil, n)
	if err != nil {
		return nil, fmt.Errorf("POST %s: reading the response: %w", url+pathRenewals, err)
	}
	return ttls, nil
}

// exchange writes a request, which may be empty, and reads n results. It closes the connection after any
// failure, because a late response must never be mistaken for the response to a later batch.
func (k *keptConn) exchange(ctx context.Context, request []byte, n int) (ttls []int64, err error) {
	conn := k.conn
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer func() {
		canceled := !stop()
		if canceled || err != nil {
			k.close()
		}
	}()
	if len(request) > 0 {
		if _, err := conn.Write(request); err != nil {
			return nil, err
		}
	}
	response := make([]byte, n*numberBytes)
	if _, err := io.ReadFull(conn, response); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	k.used = clock.Real{}.Now()
	return decodeRenewals(response, n)
}

func (k *keptConn) close() {
	if k.conn != nil {
		_ = k.conn.Close()
		k.conn = nil
	}
}

// CloseRenewals closes the connection that RenewLeases keeps. A batch that is using it finishes first.
func (c *Client) CloseRenewals() {
	k := &c.renewals
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closed = true
	if !k.busy {
		k.close()
	}
}
