package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"
)

// mergeAfter is the age at which log files are merged.
const mergeAfter = time.Hour

// Merge combines the log files of each past hour into a single file, and returns how many files were
// replaced. The files are copied verbatim, because a member cannot decrypt them. If a deletion fails,
// Merge returns the error and stops, because further merging would only use more space.
func (r *Repository) Merge(ctx context.Context, c *Catalog, now time.Time) (merged int, err error) {
	hours := map[string][]Log{}
	var order []string
	var replaced []string // files that an earlier merge replaced but did not delete
	for _, l := range c.Logs {
		switch hour := l.Base + l.Time.Truncate(mergeAfter).String(); {
		case l.Merged:
		case c.hasMerged(l):
			replaced = append(replaced, l.Name)
		case now.Sub(l.Time.Truncate(mergeAfter)) >= 2*mergeAfter:
			if hours[hour] == nil {
				order = append(order, hour)
			}
			hours[hour] = append(hours[hour], l)
		}
	}
	merged, err = r.Delete(ctx, replaced)
	for _, hour := range order {
		for logs := hours[hour]; len(logs) > 0 && err == nil; {
			var names []string
			if names, logs, err = r.mergeFirst(ctx, logs); err == nil {
				var n int
				n, err = r.Delete(ctx, names)
				merged += n
			}
		}
	}
	return merged, err
}

// hasMerged reports whether a merged file has the revisions of a log file.
func (c *Catalog) hasMerged(l Log) bool {
	for _, m := range c.Logs {
		if m.Merged && m.Base == l.Base && m.From <= l.From && m.To >= l.To {
			return true
		}
	}
	return false
}

// mergeFirst merges the first files of an hour up to a gap. It returns the files that are in the
// result, and the rest.
func (r *Repository) mergeFirst(ctx context.Context, logs []Log) (replaced []string, rest []Log, err error) {
	parts := cover(logs, logs[0].From-1, maxRevision)
	last := parts[len(parts)-1]
	for _, l := range logs {
		if l.To > last.To {
			rest = append(rest, l)
		} else {
			replaced = append(replaced, l.Name)
		}
	}
	if len(replaced) == 1 {
		return nil, rest, nil
	}
	f := LogFile{last.Base, parts[0].From, last.To, last.Time}
	_, err = upload(ctx, r.Store, f.object(mergedSuffix), func(w io.Writer) error {
		t := tar.NewWriter(w)
		for _, l := range parts {
			if err := copyTo(ctx, t, r.Store, l); err != nil {
				return fmt.Errorf("%s: %w", l.Name, err)
			}
		}
		return t.Close()
	})
	if err != nil {
		return nil, nil, fmt.Errorf("merge log files: %w", err)
	}
	return replaced, rest, nil
}

func copyTo(ctx context.Context, t *tar.Writer, s Store, l Log) error {
	in, err := s.Get(ctx, l.Name)
	if err != nil {
		return err
	}
	err = t.WriteHeader(
		&tar.Header{Name: path.Base(l.Name), Size: l.Bytes, Mode: 0o600, ModTime: l.Time.Truncate(time.Second)},
	)
	if err == nil {
		_, err = io.Copy(t, in)
	}
	if err == nil {
		err = t.Flush() // fails if the object is shorter than listed
	}
	return errors.Join(err, in.Close())
}
