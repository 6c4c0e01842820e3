package transfer

import (
	"context"
	"flag"
	"fmt"
	"io"
	"path/filepath"
	"syscall"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

var benchMB = flag.Int(
	"transfer.mb",
	16,
	"size of the state that the benchmarks move; docs/internals/adr/0004 was measured with 1024",
)

// benchNode returns a member on the real disk that holds the given number of megabytes in 1.3 KB records,
// with a tenth as many keys as records.
func benchNode(b *testing.B) *node {
	b.Helper()
	n := newNode(b)
	n.close()
	dir := filepath.ToSlash(b.TempDir())
	log, err := revlog.Create(revlog.Options{FS: vfs.OS{}, Dir: dir + "/revlog"})
	must(b, err)
	n.log = log
	n.kv, err = mvcc.Open(mvcc.Config{Log: log, Logger: storeConfig().Logger}, mvcc.EmptyPosition())
	must(b, err)
	b.Cleanup(n.close)
	value := make([]byte, 1200)
	for i := range value {
		value[i] = byte(i * 7)
	}
	total := *benchMB << 20 / 1300
	for i := range total {
		tx := n.kv.Begin()
		must(b, tx.Put(fmt.Appendf(nil, "/registry/pods/namespace-%d/pod-%07d", i%50, i%(total/10)), value, 0))
		tx.End()
		if i%1000 == 0 {
			n.kv.Publish()
		}
	}
	n.kv.Publish()
	n.applied = 1000
	return n
}

// cpu returns the CPU time that the process has used.
func cpu(b *testing.B) float64 {
	var u syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return float64(u.Utime.Sec+u.Stime.Sec) + float64(u.Utime.Usec+u.Stime.Usec)/1e6
}

// peak returns the largest memory use of the process in MB, including mapped pages of the page
// cache.
func peak(b *testing.B) float64 {
	var u syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return float64(u.Maxrss) / 1024
}

// measure runs f and reports CPU seconds per gigabyte. The function f returns the CPU time that it spent on
// work that should not be measured.
func measure(b *testing.B, bytes int64, f func() (outside float64)) {
	b.SetBytes(bytes)
	before := cpu(b)
	for b.Loop() {
		before += f()
	}
	b.ReportMetric((cpu(b)-before)/float64(b.N)/float64(bytes)*1e9, "cpu-s/GB")
	b.ReportMetric(peak(b), "peak-MB")
}

func BenchmarkSend(b *testing.B) {
	for _, format := range []string{FormatRecords, FormatDB} {
		b.Run("format="+format, func(b *testing.B) {
			n := benchNode(b)
			s, release := n.state()
			defer release()
			measure(b, int64(*benchMB)<<20, func() float64 {
				must(b, sendTo(io.Discard, format, s))
				return 0
			})
		})
	}
}

func sendTo(w io.Writer, format string, s *State) error {
	if format == FormatRecords {
		return WriteRecords(context.Background(), w, s, nil)
	}
	return WriteDB(context.Background(), w, DBOptions{StorageVersion: "3.7.0"}, s, nil)
}

// BenchmarkTransfer sends a snapshot through a pipe within this process until it is durable at
// the receiver. Then it opens the store.
func BenchmarkTransfer(b *testing.B) {
	for _, format := range []string{FormatRecords, FormatDB} {
		b.Run("format="+format, func(b *testing.B) {
			n := benchNode(b)
			s, release := n.state()
			defer release()
			dir := filepath.ToSlash(b.TempDir())
			m := message(s)
			measure(b, int64(*benchMB)<<20, func() float64 {
				r, w := io.Pipe()
				go func() { w.CloseWithError(sendTo(w, format, s)) }()
				in, err := Receive(context.Background(), Options{FS: vfs.OS{}, StateDir: dir}, m, format, r)
				must(b, err)
				b.StopTimer()
				before := cpu(b)
				_, err = in.Open(storeConfig())
				must(b, err)
				must(b, in.Discard())
				b.StartTimer()
				return cpu(b) - before
			})
		})
	}
}
