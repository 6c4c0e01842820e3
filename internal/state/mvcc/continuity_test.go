package mvcc

import (
	"errors"
	"strings"
	"testing"
)

// viewAfter returns a view of a new store after some steps: "k=v" puts, "-k" deletes, and "compact"
// compacts at the current revision. The first write has revision 2.
func viewAfter(t *testing.T, steps string) *View {
	t.Helper()
	m := newMember(t)
	rev := int64(1)
	for step := range strings.FieldsSeq(steps) {
		if step == "compact" {
			m.compact(rev)
			continue
		}
		rev++
		key, value, isPut := strings.Cut(step, "=")
		if isPut {
			m.put(key, value)
		} else {
			m.del(strings.TrimPrefix(step, "-"))
		}
	}
	v := m.View()
	t.Cleanup(v.Release)
	return v
}

func TestCheckContinues(t *testing.T) {
	for _, c := range []struct {
		name, earlier, later string
		differsAt            int64 // 0 if the later view can be a continuation of the earlier view
	}{
		{"the same writes", "a=1 b=1", "a=1 b=1", 0},
		{"an empty earlier store", "", "a=1 b=1", 0},
		{"more writes", "a=1 b=1", "a=1 b=1 a=2 -b c=1 b=2", 0},
		{"the later store is compacted", "a=1 b=1", "a=1 b=1 a=2 -b compact", 0},
		{"the earlier store is compacted", "a=1 a=2 b=1 compact", "a=1 a=2 b=1 a=3", 0},
		{"compaction removed the evidence", "a=1", "a=x a=2 compact", 0},
		{"another value", "a=1 b=1", "a=1 b=x c=1", 3},
		{"another key", "a=1 b=1", "x=1 b=1", 2},
		{"another value, both compacted", "a=1 b=1 compact", "a=x b=1 c=1 compact", 2},
		{"an old key that the earlier store never had", "a=1 b=1", "a=1 x=1 x=2 compact", 3},
		{"an old key that the earlier store has deleted", "a=1 -a", "a=1 a=2 a=3 compact", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := viewAfter(t, c.later).CheckContinues(viewAfter(t, c.earlier))
			var got int64
			var mismatch *HistoryError
			if errors.As(err, &mismatch) {
				got = mismatch.Revision
			} else {
				must(t, err)
			}
			if got != c.differsAt {
				t.Errorf("CheckContinues found a difference at revision %d, want %d (0 is none)", got, c.differsAt)
			}
		})
	}
}
