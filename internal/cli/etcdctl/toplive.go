package etcdctl

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
)

// topInterval is the time between two refreshes.
const topInterval = 2 * time.Second

// quitKeys are q, Q, Ctrl-C, Ctrl-D and Ctrl-\. A terminal in raw mode does not turn control keys into signals.
const quitKeys = "qQ\x03\x04\x1c"

// topRound is the outcome of asking every endpoint once.
type topRound struct {
	responses []*keelsonv1.TopResponse
	messages  bytes.Buffer // the errors of the endpoints that did not respond
	err       error
}

// liveTop is the display of top on a terminal.
type liveTop struct {
	c         *ctl
	cfg       clientv3.Config
	endpoints []string
	flags     *topFlags
}

// run redraws the tables periodically until the user quits, a signal arrives or no member responds.
func (l liveTop) run() error {
	c, endpoints := l.c, l.endpoints
	// Signals are caught for as long as the terminal is in raw mode, so that they cannot leave it that way.
	ctx, release := c.catchSignals(context.Background())
	defer release()
	ctx, quit := context.WithCancel(ctx)
	defer quit()
	footer, restore := l.quitOnKey(quit)
	defer restore()

	for {
		var round *topRound
		select {
		case round = <-l.startRound():
		case <-ctx.Done():
			return nil
		}
		if round.responses == nil {
			writeRaw(c.Stderr, round.messages.String())
			return round.err
		}
		header := ""
		if missing := len(endpoints) - len(round.responses); missing > 0 {
			header = fmt.Sprintf("%d of %d endpoints did not respond; use --once to see why\n", missing, len(endpoints))
		}
		const clearScreen = "\x1b[H\x1b[2J"
		writeRaw(c.Stdout, clearScreen+l.screen(round.responses, header, footer))
		t := c.Clock.NewTimer(topInterval)
		select {
		case <-t.C():
		case <-ctx.Done():
			t.Stop()
			return nil
		}
	}
}

// startRound asks the endpoints in the background, so that a member that hangs does not keep the user from
// quitting. The goroutine prints nothing, and ends within one command timeout per endpoint.
func (l liveTop) startRound() <-chan *topRound {
	round := &topRound{}
	background := *l.c
	background.Stderr = &round.messages
	done := make(chan *topRound, 1)
	go func() {
		round.err = operate(&background, l.cfg, l.endpoints, "top", askTop, func(all []*keelsonv1.TopResponse) error {
			round.responses = all
			return nil
		})
		done <- round
	}()
	return done
}

// screen returns one screen of output. Unless -n was given, the tables are shortened to fit the terminal.
func (l liveTop) screen(all []*keelsonv1.TopResponse, header, footer string) string {
	top, height := l.flags.result(all, l.c.width()), l.c.height()
	for {
		text := header + top.Text(top.width) + footer
		if l.flags.rowsGiven || top.Rows == 1 || height == 0 || strings.Count(text, "\n") < height {
			return text
		}
		top.Rows--
	}
}

// quitOnKey calls quit when one of quitKeys is pressed. It returns a line that tells the user so, and a function that
// restores the terminal. If stdin is not a terminal, it reads nothing and the line is empty.
func (l liveTop) quitOnKey(quit func()) (footer string, restore func()) {
	if l.c.RawStdin == nil {
		return "", func() {}
	}
	restore, err := l.c.RawStdin()
	if err != nil {
		return "", func() {} // Ctrl-C still works
	}
	go func() { // A read cannot be canceled, so this goroutine may last until the process exits.
		for {
			key, err := l.c.stdin.ReadByte()
			if err != nil || strings.IndexByte(quitKeys, key) >= 0 {
				quit()
				return
			}
		}
	}()
	return "Press q to quit.\n", restore
}

// writeRaw writes text to a terminal that may be in raw mode, where a newline does not return the cursor.
func writeRaw(w io.Writer, text string) {
	fmt.Fprint(w, strings.ReplaceAll(text, "\n", "\r\n"))
}
