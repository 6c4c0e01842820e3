package watch

import (
	"sync"
	"sync/atomic"

	"keelson/internal/base/memory"
)

// poolStep is how much more than it needs a pool takes from its account, so that ordinary events do not touch
// the budget.
const poolStep = 32 << 10

// pool counts memory that belongs to no single client, and keeps it charged to the hub's own account.
type pool struct {
	// Set once.
	budget  *memory.Budget
	account *memory.Account  // nil without a budget
	grew    func(short bool) // called when the pool needed more, and told whether memory is short; may be nil

	// used is negative while streams are billed for responses that have been sent already.
	used atomic.Int64
	paid atomic.Int64 // changes only with mu held
	mu   sync.Mutex
}

// add counts n more bytes whatever the pressure, or fewer if n is negative.
func (p *pool) add(n int) {
	used := max(0, p.used.Add(int64(n)))
	if p.account == nil {
		return
	}
	paid := p.paid.Load()
	if used <= paid && paid <= 2*used+2*poolStep {
		return
	}
	p.settle(poolStep)
	if used > paid && p.grew != nil {
		p.grew(p.budget.IsTight())
	}
}

// settle makes the account pay for what the pool uses, and for the given number of spare bytes.
func (p *pool) settle(spare int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	paid := max(0, p.used.Load()) + spare
	p.account.Add(memory.Watches, int(paid-p.paid.Swap(paid)))
}

// tryAdd counts n more bytes unless memory is short, and reports whether it did. The pool does not claim the share
// that a client would have. Once any client may have to wait, each must pay for its own events.
func (p *pool) tryAdd(n int) bool {
	used := p.used.Add(int64(n))
	if p.account == nil || used <= p.paid.Load() {
		return true
	}
	ok := p.tryPay()
	if !ok {
		p.used.Add(int64(-n))
	}
	if p.grew != nil {
		p.grew(!ok)
	}
	return ok
}

func (p *pool) tryPay() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	used, paid := p.used.Load(), p.paid.Load()
	if used <= paid {
		return true
	}
	if used > poolStep && p.budget.IsTight() {
		return false
	}
	more := used - paid + poolStep
	ok := p.account.TryGrow(memory.Watches, int(more))
	if ok {
		p.paid.Add(more)
	}
	return ok
}
