package transport

import (
	"io"
	"time"
)

// flood is an attack that repeats the same frames on several connections. When the server ends a
// connection, the attacker opens a new one.
type flood struct {
	connections int
	rounds      int  // rounds per attacker, across all its connections
	reads       bool // the attacker reads the responses, and waits until the server has handled all frames
	readsLate   bool // like reads, but only after the other client has made some calls
	unfinished  bool // a round ends inside a header block, so no PING can follow
	settings    settings
	begin       func(w *wire) // frames after the preface; may be nil
	round       func(w *wire) // frames of one round
}

// comebacks is the maximum number of connections that one attacker opens.
const comebacks = 100

func (f flood) run(a *attacker) {
	parallel(f.connections, func(int) {
		for connections, rounds := 0, 0; rounds < f.rounds && connections < comebacks; connections++ {
			n, alive := f.live(a, f.rounds-rounds)
			rounds += n
			if alive {
				break
			}
		}
	})
	a.hold()
}

// live floods one connection. It returns the number of completed rounds, and whether the connection
// still works.
func (f flood) live(a *attacker, rounds int) (done int, alive bool) {
	w, ok := a.connect()
	if !ok {
		return 0, true
	}
	if w.hello(f.settings...) != nil {
		a.wasCut("at once")
		return 0, false
	}
	var e *ear
	if f.reads {
		e = w.listen()
	} else if f.readsLate {
		defer func() {
			if alive {
				a.late(w)
			}
		}()
	}
	if f.begin != nil {
		f.begin(w)
	}
	for ; done < rounds; done++ {
		f.round(w)
		if w.out.Len() < flushBytes && done < rounds-1 {
			continue
		}
		if err := w.flush(); err != nil {
			return done, a.end(err, e)
		}
	}
	if e == nil {
		return done, true
	}
	if f.unfinished {
		select {
		case <-e.ended:
			return done, a.end(io.EOF, e)
		case <-time.After(unmarkedLimit):
			return done, true
		}
	}
	return done, a.await(w, e)
}

// unmarkedLimit is how long a flooder that cannot send a PING waits for the connection to end. It affects only
// the results table.
const unmarkedLimit = 300 * time.Millisecond

// await waits until the server has handled all frames, or has ended the connection.
func (a *attacker) await(w *wire, e *ear) (alive bool) {
	w.to.WritePing(false, mark)
	if err := w.flush(); err != nil {
		return a.end(err, e)
	}
	select {
	case <-e.marked:
	case <-e.ended:
		return a.end(io.EOF, e)
	case <-time.After(markLimit):
		a.heldUp.Add(1)
	}
	return true
}

// late waits until the other client has made some calls, then reads for the first time and checks whether the
// connection still works.
func (a *attacker) late(w *wire) {
	a.hold()
	e := w.listen()
	a.await(w, e)
}

// markLimit is how long a flooder waits until the server has handled all frames.
const markLimit = 2 * time.Second

// end records the outcome of a connection after a failed write. It returns true if the connection is still
// open but the server has stopped reading from it.
func (a *attacker) end(err error, e *ear) (alive bool) {
	if isTimeout(err) {
		a.heldUp.Add(1)
		return true
	}
	why := "cut"
	if e != nil {
		<-e.ended
		why = e.why
	}
	a.wasCut(why)
	return false
}

// flushBytes is the size of the flooders' writes.
const flushBytes = 32 << 10

func isTimeout(err error) bool {
	e, ok := err.(interface{ Timeout() bool })
	return ok && e.Timeout()
}
