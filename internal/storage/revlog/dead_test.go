package revlog

import (
	"math/rand/v2"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestLive covers long transactions, gaps, and records that are dead or reclaimed.
func TestLive(t *testing.T) {
	l, err := Create(Options{FS: memfs.NewMem(), Dir: "d", Inline: true})
	must(t, err)
	defer l.Close()
	rnd := rand.New(rand.NewPCG(1, 2))
	want := map[base.Revision]bool{}
	for i := range int64(60) {
		main, n := 2+i*1000, 1+rnd.Int64N(400)
		want[base.Revision{Main: main, Sub: n}], want[base.Revision{Main: main + 1}] = false, false
		for sub := range n {
			rev := base.Revision{Main: main, Sub: sub}
			_, err := l.Append(&Meta{Rev: rev, Key: []byte("k")}, []byte("v"))
			must(t, err)
			want[rev] = rnd.IntN(300) > 0
			if !want[rev] {
				l.MarkDead(rev)
			}
		}
		if i%10 == 0 {
			must(t, l.Rotate())
		}
		if i == 30 {
			_, err := l.Reclaim(t.Context(), 0, nil)
			must(t, err)
		}
	}
	live := l.Live()
	for rev, is := range want {
		if live(rev) != is {
			t.Errorf("live(%v) = %v, want %v", rev, !is, is)
		}
	}
}
