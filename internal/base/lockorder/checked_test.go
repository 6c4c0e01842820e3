//go:build lockcheck

package lockorder

import "testing"

func TestOrder(t *testing.T) {
	type locks struct {
		raft        Mutex[Raft]
		conn, conn2 Mutex[Conn]
	}
	for _, c := range []struct {
		name      string
		run       func(*locks)
		wantPanic any
	}{
		{"in order", func(l *locks) {
			l.raft.Lock()
			l.conn.Lock()
		}, nil},
		{"reversed", func(l *locks) {
			l.conn.Lock()
			l.raft.Lock()
		}, "lockorder: locking lockorder.Raft while holding lockorder.Conn"},
		{"same rank", func(l *locks) {
			l.conn.TryLock()
			l.conn2.Lock()
		}, "lockorder: locking lockorder.Conn while holding lockorder.Conn"},
		{"reversed with TryLock", func(l *locks) {
			l.conn.Lock()
			l.raft.TryLock()
		}, nil},
		{"unlocked by another goroutine", func(l *locks) {
			l.conn.Lock()
			done := make(chan struct{})
			go func() {
				l.conn.Unlock()
				close(done)
			}()
			<-done
			l.raft.Lock()
		}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			defer func() {
				if got := recover(); got != c.wantPanic {
					t.Errorf("panic: got %v, want %v", got, c.wantPanic)
				}
			}()
			c.run(new(locks))
		})
	}
}
