package wal

import (
	"errors"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestOrigin checks that a log is opened only for the state that was made from it.
func TestOrigin(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	must(t, w.Append(nil, entriesOf(1, 10, 1, 50), true))
	marks := map[base.Index]Mark{}
	for _, i := range []base.Index{1, 7, 10} {
		m, ok := w.Mark(i)
		if !ok || m.Index != i || m.Term != 1 {
			t.Fatalf("Mark(%d) = %+v, %v; want that index in term 1, true", i, m, ok)
		}
		marks[i] = m
	}
	if _, ok := w.Mark(11); ok {
		t.Error("a mark of an entry that is not there")
	}
	must(t, w.Close())
	changed := marks[7]
	changed.Sum++
	later := marks[10]
	later.Index++
	for _, c := range []struct {
		name string
		from Position
		want string // in the error
	}{
		{"nothing applied", Position{Followed: true}, ""},
		{"all applied", Position{Index: 10, Term: 1, Followed: true, Mark: marks[10]}, ""},
		{"mark ahead of the state", Position{Index: 3, Term: 1, Followed: true, Mark: marks[7]}, ""},
		{"mark behind the state", Position{Index: 9, Term: 1, Followed: true, Mark: marks[1]}, ""},
		{"other entries", Position{Index: 3, Term: 1, Followed: true, Mark: changed}, "its entries up to 7 are not"},
		{"shorter than the mark", Position{Index: 3, Term: 1, Followed: true, Mark: later}, "it ends at entry 10, and this member had entries up to 11"},
		{
			"shorter than the state",
			Position{Index: 11, Term: 1, Followed: true},
			"it ends at entry 10, and this member had entries up to 11",
		},
		{"only the index is known", Position{Index: 3, Term: 1, Followed: true, Mark: Mark{Index: 9}}, ""},
		{"another term", Position{Index: 9, Term: 2, Followed: true}, "of term 1, and one of term 2"},
		{"a state received, and entries behind it", Position{Index: 10, Term: 1, Mark: later}, "it ends at entry 10"},
	} {
		t.Run(c.name, func(t *testing.T) {
			opts := opts
			opts.FS = disk.CrashClone(memfs.CrashKeep, 0)
			w, _, err := Open(opts, c.from)
			if c.want == "" {
				must(t, err)
				must(t, w.Close())
				return
			}
			var foreign *ForeignError
			if !errors.As(err, &foreign) || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("error = %v, want a ForeignError containing %q", err, c.want)
			}
		})
	}
}

func TestMarkFile(t *testing.T) {
	disk := newDisk(t)
	if m, err := ReadMark(disk, "mark"); err != nil || m != (Mark{}) {
		t.Fatalf("ReadMark without a file = %+v, %v; want the zero Mark, nil", m, err)
	}
	for i := range 3 {
		want := Mark{Index: base.Index(i + 5), Term: 3, Sum: 0xdeadbeef}
		must(t, WriteMark(disk, "mark", want, i%2 == 0))
		if m, err := ReadMark(disk, "mark"); err != nil || m != want {
			t.Fatalf("ReadMark = %+v, %v; want %+v, nil", m, err, want)
		}
	}
	for off := range int64(markBytes) {
		hurt := disk.CrashClone(memfs.CrashKeep, 0)
		must(t, hurt.Corrupt("mark", off, 1))
		if m, err := ReadMark(hurt, "mark"); err == nil {
			t.Errorf("ReadMark with byte %d changed = %+v, want an error", off, m)
		}
	}
}
