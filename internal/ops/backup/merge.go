package backup

import (
	"context"
	"io"
	"slices"
	"time"
)

const (
	// mergePeriod is the stretch of time whose log files become one file. Without merging, a week would have 60,000.
	mergePeriod = time.Hour
	// unmergedPeriods is how many of the newest periods are left alone, so that a merge is unlikely to disturb a
	// restore or a member that is taking over.
	unmergedPeriods = 2
)

// Merge combines the log files of each past hour into one file, and returns how many files it has replaced. The
// payloads are copied verbatim, because a member cannot decrypt them. The replaced files are deleted only after the
// merged file has been read back. If a deletion fails, Merge stops, because merging more would only use more space.
func (w *Writer) Merge(ctx context.Context) (replaced int, err error) {
	g, err := w.read(ctx)
	if err != nil {
		return 0, err
	}
	for _, c := range g.Chains {
		for _, run := range g.runs(c) {
			merged := run[0]
			if len(run) > 1 {
				merged, err = w.merge(ctx, run)
			}
			if err != nil {
				return replaced, err
			}
			n, err := w.deleteParts(ctx, g, merged)
			replaced += n
			if err != nil {
				return replaced, err
			}
		}
	}
	return replaced, nil
}

// runs splits the older log files of a chain into the groups that should each be one file. A group ends at every
// base and wherever a branch starts, because other files can link only to the end of a file.
func (g *Generation) runs(c Chain) [][]*Log {
	boundary := map[Position]bool{}
	for _, b := range slices.Concat(g.Bases, g.incomplete) {
		boundary[b.Position] = true
	}
	successors := map[Position]int{}
	for _, l := range g.Logs {
		successors[l.From]++
	}
	period := func(p Position) int64 { return int64(p.Time) / mergePeriod.Milliseconds() }
	last, _ := g.LastChain()

	var runs [][]*Log
	segments := 0
	for i, l := range c.Logs {
		if age := period(last.End) - period(l.To); age >= 0 && age < unmergedPeriods {
			break
		}
		segments += l.Segments
		if i == 0 || boundary[l.From] || successors[l.From] > 1 || period(l.From) != period(l.To) || segments > maxSegments {
			runs = append(runs, nil)
			segments = l.Segments
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], l)
	}
	return runs
}

// merge stores one file with the segments of consecutive log files.
func (w *Writer) merge(ctx context.Context, parts []*Log) (*Log, error) {
	merged := &Log{From: parts[0].From, Earliest: parts[0].Earliest, Latest: parts[0].Latest}
	for _, l := range parts {
		merged.To = l.To
		merged.Segments += l.Segments
		merged.Earliest, merged.Latest = min(merged.Earliest, l.Earliest), max(merged.Latest, l.Latest)
	}
	name := logName(w.id, merged.From, merged.To)
	size, err := w.repo.upload(ctx, name, func(out io.Writer) error {
		frames := newFrameWriter(localWriter{out}, name, w.repo.key)
		if err := frames.writeJSON(frameHeader, merged); err != nil {
			return err
		}
		for _, l := range parts {
			err := w.repo.readSegments(ctx, l, func(s Segment, payload io.Reader) error {
				if err := frames.writeJSON(frameSegment, s); err != nil {
					return err
				}
				_, err := io.Copy(frames, payload)
				return err
			})
			if err := w.repo.noteDamage(l.Object, err); err != nil {
				return err
			}
		}
		return frames.end()
	})
	merged.Object = Object{name, size}
	return merged, err
}

// deleteParts deletes the log files whose segments are all in the merged file. It also finishes a merge that was
// interrupted.
func (w *Writer) deleteParts(ctx context.Context, g *Generation, merged *Log) (deleted int, err error) {
	var inside []*Log
	for _, l := range g.Logs {
		if l.Segments < merged.Segments && l.From.Index >= merged.From.Index && l.To.Index <= merged.To.Index {
			inside = append(inside, l)
		}
	}
	if len(inside) == 0 {
		return 0, nil
	}
	segments, err := w.repo.segmentsOf(ctx, merged)
	if err != nil {
		return 0, err
	}
	contained := map[Position]bool{merged.From: true}
	for _, s := range segments {
		contained[s.To] = true
	}
	for _, l := range inside {
		if !contained[l.From] || !contained[l.To] {
			continue
		}
		if err := w.repo.store.Delete(ctx, l.Name); err != nil {
			return deleted, err
		}
		deleted++
	}
	return deleted, nil
}
