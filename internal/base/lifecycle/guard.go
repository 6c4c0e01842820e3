package lifecycle

import (
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
)

// ErrPanicked is the error of a task whose panic a Guard has recovered.
var ErrPanicked = errs.New(errs.Internal, "internal error; the member's log has the details")

// Guard keeps a panic in code that only observes the member, such as a metrics collector or a status
// page, from crashing the process. It does the same for code that decodes what other members send.
//
// Never use it around code that changes replicated state or files: after a panic there, only a
// restart brings the member back to a known state. Guarded code must release its locks and views
// with defer.
//
// A nil Guard recovers nothing, so that tests and simulations still fail on a panic.
type Guard struct {
	Logger *zap.Logger
	// Count is called once for each recovered panic.
	Count func()
	// HideKeys keeps the values of panics out of the log, because they may quote keys.
	HideKeys bool
}

// Do calls f and returns its error. If f panics, Do logs and counts the panic and returns
// ErrPanicked. The task argument identifies the work in the log.
func (g *Guard) Do(task string, f func() error) (err error) {
	if g == nil {
		return f()
	}
	defer func() {
		reason := recover()
		if reason == nil {
			return
		}
		if reason != http.ErrAbortHandler { // handlers panic with this value to abort a response on purpose
			g.report(task, reason)
		}
		err = ErrPanicked
	}()
	return f()
}

// Run is Do for a function without a result. A periodic task calls Run for each round, so that it
// carries on after a panic.
func (g *Guard) Run(task string, f func()) {
	_ = g.Do(task, func() error { // Do has reported the panic
		f()
		return nil
	})
}

// Handler guards an HTTP handler. After a panic the response is aborted, because a part of it may
// have been sent and must not look complete.
func (g *Guard) Handler(task string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := g.Do(task, func() error {
			h.ServeHTTP(w, r)
			return nil
		})
		if err != nil {
			panic(http.ErrAbortHandler)
		}
	})
}

// report must be called while the panicking goroutine is unwinding, so that the stack shows the cause.
func (g *Guard) report(task string, reason any) {
	text := fmt.Sprint(reason)
	_, fromRuntime := reason.(runtime.Error) // runtime errors contain only numbers and type names
	if g.HideKeys && !fromRuntime {
		text = fmt.Sprintf("%T, not shown because of --log-keys=false", reason)
	}
	g.Logger.Error("recovered from a panic; the member keeps running, but please report this bug",
		zap.String("task", task), zap.String("panic", text), zap.ByteString("stack", debug.Stack()))
	g.Count()
}
