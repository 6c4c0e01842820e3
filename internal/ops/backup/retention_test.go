package backup

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/revlog"
)

// TestRetention checks that every moment of the last week can be restored, and that one base per day is kept
// for earlier times. Incomplete bases do not count, so even a month of them never displaces a complete base.
func TestRetention(t *testing.T) {
	keep := Retention{Every: 7 * 24 * time.Hour, Keep: 3}
	var l listing
	rev := int64(100)
	for d := range 20 {
		for half := range 2 {
			now := (2*d + half) * 12 * 60
			dir := l.base(now, rev, 1)
			l.log(dir, now+60, rev+1, rev+100)
			rev += 100
		}
	}
	for i := range 30 { // the bucket was full for a month
		dir := baseName(day0.Add(time.Duration(20+i)*day), rev, 1)
		l = append(l, Object{dir + "/base.db.zst.age", 1})
	}
	for _, c := range []struct {
		days        int
		bases, logs int
		left        []int // days of the bases that are left, newest first
	}{
		{7, 0, 0, nil},
		{20, 23, 26, []int{19, 19, 18, 18, 17, 17, 16, 16, 15, 15, 14, 14, 13, 13, 12, 11, 10}},
		{50, 36, 39, []int{19, 18, 17, 16}},
	} {
		cat := l.catalog()
		now := day0.Add(time.Duration(c.days) * day)
		out := keep.Apply(cat, now)
		if out.Bases != c.bases || out.Logs != c.logs {
			t.Errorf("day %d: %d bases and %d log files go, want %d and %d", c.days, out.Bases, out.Logs, c.bases, c.logs)
		}
		left := newCatalog(
			slices.DeleteFunc(slices.Clone(cat.objects), func(o Object) bool { return slices.Contains(out.Names, o.Name) }),
		)
		var days []int
		for _, b := range slices.Backward(left.Bases) {
			days = append(days, int(b.Time.Sub(day0).Hours())/24)
		}
		if c.left != nil && !slices.Equal(days, c.left) {
			t.Errorf("day %d: bases of the days %v are left, want %v", c.days, days, c.left)
		}
		wasRev, wasTime, _ := cat.Newest()
		if rev, at, ok := left.Newest(); !ok || rev != wasRev || !at.Equal(wasTime) {
			t.Errorf("day %d: the newest is now %d of %v", c.days, rev, at)
		}
		if oldest := left.Oldest(); oldest.After(now.Add(-keep.Every)) && !oldest.Equal(cat.Oldest()) || len(left.Gaps) > 0 {
			t.Errorf("day %d: restorable since %v, gaps %v", c.days, oldest, left.Gaps)
		}
		if again := keep.Apply(left, now); len(again.Names) > 0 {
			t.Errorf("day %d: a second run deletes %v", c.days, again.Names)
		}
	}
}

// TestObjectLock checks that if nothing can be deleted, one hour is merged, and only once. The error says which
// permission is missing.
func TestObjectLock(t *testing.T) {
	r, disk, _ := newRepository(t)
	c := newCluster(t, rand.New(rand.NewPCG(1, 9)))
	c.write()
	m, err := c.base(r)
	must(t, err)
	for range 6 {
		c.write()
		must(t, c.log(r, m.Base, c.revision()))
	}
	faulty := memfs.NewFaulty(disk)
	locked := faulty.Inject(memfs.Rule{Op: memfs.OpRemove, Err: errors.Join(errors.New("locked"), fs.ErrPermission)})
	r.Store, err = OpenStore("file:///backup/etcd", Outside{FS: faulty, Clock: clock.Real{}})
	must(t, err)
	merge := func() (int, int, error) {
		cat, err := ReadCatalog(t.Context(), r.Store)
		must(t, err)
		n, err := r.Merge(t.Context(), cat, day0.Add(5*time.Hour))
		cat, listErr := ReadCatalog(t.Context(), r.Store)
		must(t, listErr)
		return n, len(cat.Logs), err
	}
	for range 2 {
		n, files, err := merge()
		var missing *PermissionError
		if n != 0 || files != 7 || !errors.As(err, &missing) || missing.Permission != "delete" {
			t.Errorf("%d replaced, %d files: %v", n, files, err)
		}
	}
	locked.Remove()
	if n, files, err := merge(); n != 6 || files != 1 || err != nil {
		t.Errorf("%d replaced, %d files: %v", n, files, err)
	}
}

// TestRefusedRanges checks that a log file without all records of its range is not stored.
func TestRefusedRanges(t *testing.T) {
	r, _, _ := newRepository(t)
	record := func(main, sub int64) *revlog.Record {
		return &revlog.Record{Meta: revlog.Meta{Rev: base.Revision{Main: main, Sub: sub}, Key: []byte("k")}}
	}
	for name, records := range map[string][]*revlog.Record{
		"begins late":       {record(6, 0), record(7, 0)},
		"ends early":        {record(5, 0), record(6, 0)},
		"has a gap":         {record(5, 0), record(7, 0)},
		"cuts at the start": {record(5, 1), record(6, 0), record(7, 0)},
		"lacks a change":    {record(5, 0), record(6, 0), record(6, 2), record(7, 0)},
		"is too long":       {record(5, 0), record(6, 0), record(7, 0), record(8, 0)},
		"is empty":          nil,
	} {
		_, err := r.WriteLog(t.Context(), LogFile{Base: "b", From: 5, To: 7, Time: day0}, func(w *LogWriter) error {
			for _, rec := range records {
				if err := w.Record(rec); err != nil {
					return err
				}
			}
			return nil
		})
		if !errors.Is(err, ErrIncomplete) {
			t.Errorf("a range that %s: %v", name, err)
		}
	}
	if all, err := r.Store.List(t.Context(), ""); err != nil || len(all) != 1 {
		t.Errorf("stored are %v, %v", all, err)
	}
}

func TestURLs(t *testing.T) {
	for url, want := range map[string]string{
		"file:///backup/etcd":                      "",
		"s3://bucket/prefix":                       "",
		"s3://bucket?sse=aws:kms&sse-key-id=k":     "",
		"file://backup/etcd":                       "a directory is file:///PATH",
		"https://bucket":                           "must start with file:/// or s3://",
		"s3:///prefix":                             "s3://BUCKET/PREFIX",
		"s3://key:secret@bucket/prefix":            "without credentials",
		"s3://key:secret/x@bucket/prefix":          "without credentials",
		"s3://key:12/secret@bucket/prefix":         "without credentials",
		"s3://b?endpoint=key:secret@minio":         "must be https://HOST:PORT",
		"s3://bucket/prefix?secret-key=x":          `unknown option "secret-key"`,
		"s3://bucket/prefix?endpoint=minio:9000":   "must be https://HOST:PORT",
		"s3://bucket/prefix?sse=yes":               "sse is AES256",
		"s3://bucket/prefix?ca-file=/missing/file": "ca-file: ",
	} {
		_, err := OpenStore(url, Outside{FS: memfs.NewMem()})
		if want == "" && err != nil ||
			want != "" && (err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), ":secret")) {
			t.Errorf("%s: %v", url, err)
		}
	}
}
