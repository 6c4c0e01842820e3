package server

import (
	"sync/atomic"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// maxValues limits the work of applying a transaction: it may compare as many bytes as this many maximum-size
// values. That is twice the number of operations that --max-txn-ops allows without nesting. The limit on
// values that it stores again is lower.
const maxValues = 256

func (c *Config) maxTxnWork() int64 { return int64(c.MaxRequestBytes) * maxValues }

// checkWork rejects a transaction that would delay other writes for a long time.
func (s *Server) checkWork(c *caller.Call, r *wire.TxnRequest) error {
	if state.IsLight(r) {
		return nil
	}
	if !c.MayBlock() {
		return caller.ErrWouldBlock
	}
	v := s.kv.View()
	defer v.Release()
	if err := state.CheckWork(c.Context, v, r, s.cfg.maxTxnWork()); err != nil {
		return s.fault.check(err)
	}
	return nil
}

// PutReads estimates how many stored bytes a put reads and writes again because it has ignore_value set.
func (s *Server) PutReads(r *wire.PutRequest) int {
	if !r.IgnoreValue {
		return 0
	}
	v := s.kv.View()
	defer v.Release()
	return state.PutReads(v, r, s.largest.get())
}

// TxnReads estimates how many bytes of stored values a transaction reads while it is applied.
func (s *Server) TxnReads(r *wire.TxnRequest) int {
	if !state.ReadsValues(r) {
		return 0
	}
	v := s.kv.View()
	defer v.Release()
	return state.TxnReads(v, r, s.largest.get())
}

// largest tracks the size of the largest recent request. Any stored value may have grown to that size by the time
// the next request is applied.
type largest struct{ now, before atomic.Int64 }

func (l *largest) add(bytes int) {
	for n := l.now.Load(); n < int64(bytes) && !l.now.CompareAndSwap(n, int64(bytes)); n = l.now.Load() {
	}
}

func (l *largest) get() int { return int(max(l.now.Load(), l.before.Load())) }

// forget is called once per request timeout. It forgets the requests from before the previous call.
func (l *largest) forget() { l.before.Store(l.now.Swap(0)) }
