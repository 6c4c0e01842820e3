package readsvc

import (
	"time"

	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// read is the state of one read. Either rng or txn is set.
type read struct {
	call *caller.Call
	rng  *wire.RangeRequest
	txn  *wire.TxnRequest

	// Set by authorize.
	who  auth.Caller
	from admission.Origin

	// maxBuilt is the size from which a response is a source even if the client's account is not under pressure.
	maxBuilt int

	// For metrics and the log. A time is zero if its step was not reached.
	arrived, agreed, executed time.Time
	asked                     bool // the range was executed, so the metrics count it
	count, revision           int64
	keys                      int
}

// sourceBytes is the usual value of read.maxBuilt. Building a larger response would delay the requests that wait for
// the same goroutine.
const sourceBytes = 128 << 10

func (s *Service) newRead(c *caller.Call) read {
	now := s.cfg.Clock.Now()
	return read{call: c, maxBuilt: sourceBytes, arrived: now, agreed: now}
}

// mayBuild reports whether a response of the given size may be built in memory.
func (rd *read) mayBuild(size int) bool {
	return size <= caller.SmallResponse || size < rd.maxBuilt && rd.call.Memory.Pressure() == memory.None
}

func (rd *read) isSerializable() bool {
	if rd.txn != nil {
		return state.IsSerializable(rd.txn)
	}
	return rd.rng.Serializable
}

// needsRound reports whether a read has to wait for a read-index round.
func (s *Service) needsRound(rd *read) bool { return !rd.isSerializable() && !s.cfg.IsCurrent() }

// admit waits until the member is current enough for a read, and then decides whether the client may make it. The
// order matters, because another member may have acknowledged a change of permissions.
func (s *Service) admit(rd *read) error {
	if s.needsRound(rd) {
		if !rd.call.MayBlock() {
			return caller.ErrWouldBlock
		}
		err := s.Linearize(rd.call.Context)
		rd.agreed = s.cfg.Clock.Now()
		if err != nil {
			return err
		}
	}
	if err := s.authorize(rd); err != nil {
		return err
	}
	return s.count(rd)
}

// authorize identifies the user of a read and checks the user's permissions.
func (s *Service) authorize(rd *read) (err error) {
	rd.who, err = s.cfg.Callers.OfCall(rd.call)
	if err != nil {
		return err
	}
	rd.from = admission.Origin{Peer: rd.call.Peer(), User: rd.who.Name()}
	if !rd.who.MayAll() { // verifying a token can take long enough to make a get look cold
		rd.agreed = s.cfg.Clock.Now()
	}
	if rd.txn != nil {
		return s.cfg.Store.MayTxn(rd.who, rd.txn)
	}
	return rd.who.CheckRead(rd.rng.Range())
}

// count counts a read against the limits, unless an earlier attempt has done so.
func (s *Service) count(rd *read) error {
	if rd.call.Counted {
		return nil
	}
	rd.call.Counted = true
	if rd.txn != nil {
		return s.cfg.Limits.ChargeReadTxn(rd.from, rd.txn)
	}
	return s.cfg.Limits.ChargeRange(rd.from, rd.rng)
}
