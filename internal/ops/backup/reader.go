package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"filippo.io/age"

	"keelson/internal/state/timeline"
)

// Reader reads a repository. It is not safe for concurrent use.
type Reader struct {
	*Catalog
	store Store
	ids   []age.Identity // private keys; nil for a repository in plaintext
}

// NewReader lists a repository.
func NewReader(ctx context.Context, s Store, ids []age.Identity) (*Reader, error) {
	c, err := ReadCatalog(ctx, s)
	if err != nil {
		return nil, err
	}
	if len(c.Bases) == 0 {
		return nil, fmt.Errorf("%s has no complete backup", s)
	}
	return &Reader{c, s, ids}, nil
}

// Skip makes the Reader ignore a damaged object. Other objects may have the same content.
func (r *Reader) Skip(name string) {
	var left []Object
	for _, o := range r.objects {
		if o.Name != name {
			left = append(left, o)
		}
	}
	r.Catalog = newCatalog(left)
}

// Moment is a state that can be restored.
type Moment struct {
	Revision int64
	Time     time.Time // time of the last change, accurate to about a second
	Newer    int64     // how many later revisions the repository has

	history int
}

// Latest returns the newest moment, or the zero Moment if every backup has been skipped.
func (r *Reader) Latest() Moment {
	if len(r.ranges) == 0 {
		return Moment{}
	}
	newest := r.ranges[len(r.ranges)-1]
	return Moment{newest.to, newest.end, 0, newest.history}
}

// AtRevision returns the moment of a revision.
func (r *Reader) AtRevision(ctx context.Context, revision int64) (Moment, error) {
	p, err := r.plan(ctx, Moment{Revision: revision})
	if err != nil {
		return Moment{}, err
	}
	m := r.moment(p.base.history, revision, p.base.Time)
	if n := len(p.logs); n > 0 {
		m.Time = p.logs[n-1].Time
		err = r.times(
			ctx,
			p.logs[n-1],
			func(f LogFile) bool { return f.From <= revision },
			func(f LogFile, t *timeline.Timeline) {
				if f.To < revision { // one of the merged files
					return
				}
				m.Time = f.Time
				if first, _ := t.At(time.Time{}); first.Revision >= revision {
					m.Time = first.Time
				} else if p, ok := t.When(revision); ok {
					m.Time = p.Time
				}
			},
		)
	}
	return m, err
}

func (r *Reader) moment(history int, revision int64, at time.Time) Moment {
	m := Moment{Revision: revision, Time: at, history: history}
	for _, of := range r.ranges {
		if of.history == history {
			m.Newer = max(0, of.to-revision)
		}
	}
	return m
}

// AtTime returns the last moment at or before a time. If the time is in a gap, the error names the gap.
func (r *Reader) AtTime(ctx context.Context, when time.Time) (Moment, error) {
	m := Moment{}
	for _, b := range r.Bases {
		if !b.Time.After(when) && (b.history > m.history || b.history == m.history && b.Revision >= m.Revision) {
			m = Moment{Revision: b.Revision, Time: b.Time, history: b.history}
		}
	}
	if m.history == 0 {
		return m, fmt.Errorf("the first backup is of %s, later than %s", clockText(r.Bases[0].Time), clockText(when))
	}
	var next *Log
	for i, l := range r.Logs {
		switch {
		case l.history != m.history:
		case !l.Time.After(when) && l.To > m.Revision:
			m.Revision, m.Time = l.To, l.Time
		case l.Time.After(when) && l.From <= m.Revision+1 && l.To > m.Revision && next == nil:
			next = &r.Logs[i]
		}
	}
	var reached reach
	for _, of := range r.ranges {
		if of.history == m.history && of.from <= m.Revision {
			reached = of
		}
	}
	if m.Revision > reached.to {
		return m, fmt.Errorf(
			"what was written after %s was not saved; --revision %d restores the state before",
			clockText(reached.end),
			reached.to,
		)
	}
	if next == nil {
		for _, of := range r.ranges {
			if of.history == m.history && of.to > m.Revision {
				return m, fmt.Errorf("what was written between %s and %s was not saved; --revision %d restores the state before",
					clockText(m.Time), clockText(of.start), m.Revision)
			}
		}
		return r.moment(m.history, m.Revision, m.Time), nil
	}
	later := func(f LogFile) bool {
		if !f.Time.After(when) && f.To > m.Revision { // one of the merged files
			m.Revision, m.Time = f.To, f.Time
		}
		return f.Time.After(when)
	}
	err := r.times(ctx, *next, later, func(_ LogFile, t *timeline.Timeline) {
		if p, ok := t.At(when); ok && p.Revision > m.Revision {
			m.Revision, m.Time = p.Revision, p.Time
		}
	})
	return r.moment(m.history, m.Revision, m.Time), err
}

// times reads the timelines of the wanted log files.
func (r *Reader) times(
	ctx context.Context,
	l Log,
	want func(LogFile) bool,
	to func(LogFile, *timeline.Timeline),
) error {
	return readLog(ctx, r.store, r.ids, l, logReader{want: want, times: to})
}

func clockText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }

// plan lists the base and the log files from which a moment is restored.
type plan struct {
	base Base
	logs []Log
}

// plan returns the last base before m's revision, together with the log files up to that revision. Failing
// that, it returns a later base that still has the revision in its history.
func (r *Reader) plan(ctx context.Context, m Moment) (plan, error) {
	for i := len(r.Bases) - 1; i >= 0; i-- {
		b := r.Bases[i]
		if b.Revision > m.Revision || m.history != 0 && b.history != m.history {
			continue
		}
		p := plan{b, r.cover(b.history, b.Revision, m.Revision)}
		if n := len(p.logs); b.Revision == m.Revision || n > 0 && p.logs[n-1].To >= m.Revision {
			return p, nil
		}
	}
	for _, b := range r.Bases {
		if b.Revision < m.Revision || m.history != 0 && b.history != m.history {
			continue
		}
		manifest, err := ReadManifest(ctx, r.store, b)
		if err != nil {
			return plan{}, err
		}
		if manifest.CompactRevision <= m.Revision {
			return plan{base: b}, nil
		}
	}
	text := ""
	for _, of := range r.ranges {
		text += fmt.Sprintf(", %d", of.from)
		if of.to > of.from {
			text += fmt.Sprintf(" to %d", of.to)
		}
	}
	if text == "" {
		return plan{}, errors.New("no complete backup is left")
	}
	return plan{}, fmt.Errorf("revision %d cannot be restored; the repository has %s", m.Revision, text[2:])
}
