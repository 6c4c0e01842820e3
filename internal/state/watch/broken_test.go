package watch

import (
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

// TestBrokenHistory checks that watchers that need an unreadable record receive all earlier events and are
// then canceled with the read error. Other watchers continue, and only one line is logged.
func TestBrokenHistory(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	inBubble(t, Config{Logger: zap.New(core)}, func(h *harness) {
		for range 5 {
			h.write(put("k", "a"), put("l", "b")) // 2 to 6
		}
		h.store.breakAt(4, 1, errBroken)
		h.settle()
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: prefix("k"), StartRev: 2})
		s.Create(CreateRequest{KeyRange: prefix("k"), StartRev: 5})
		h.expectByWatcher(s,
			"0@6: created", "0@6: k=a/2 k=a/3", `0@3: canceled reason="`+errBroken.Error()+`"`,
			"1@6: created", "1@6: k=a/5 k=a/6")
		if n := logs.FilterMessageSnippet("history cannot be read").Len(); n != 1 {
			t.Errorf("the unreadable history was logged %d times, want 1", n)
		}
		h.write(put("k", "c"))
		h.expect(s, "1@7: k=c/7")
		s.Cancel(0) // this ID is no longer known
		s.Create(CreateRequest{KeyRange: single("x")})
		h.expect(s, "2@7: created")
	})
}

// TestBrokenPreviousValue checks that a damaged previous value affects only the watchers that requested it.
func TestBrokenPreviousValue(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		h.write(put("k", "a")) // 2
		h.write(put("k", "b")) // 3
		h.write(put("k", "c")) // 4
		h.settle()
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k")})
		s.Create(CreateRequest{KeyRange: prefix("k"), PrevKV: true})
		h.drain(s)
		h.store.breakAt(3, 0, errBroken)
		h.store.breakAt(4, 0, errBroken)
		h.write(put("j", "x"), put("k", "d"), put("ka", "y")) // 5
		h.expect(s, "0@5: k=d/5", `1@4: canceled reason="`+errBroken.Error()+`"`)
		h.write(put("k", "e"))
		h.expect(s, "0@6: k=e/6")
	})
}

func TestBrokenPreviousValueInHistory(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	inBubble(t, Config{Logger: zap.New(core)}, func(h *harness) {
		h.write(put("k", "a"), put("j", "1"))                // 2
		h.write(put("j", "2"), put("k", "b"), put("ka", "")) // 3
		h.write(put("k", "c"))                               // 4
		h.settle()
		h.store.breakAt(2, 0, errBroken) // the value of k before revision 3
		s := h.hub.NewStream(nil)
		for _, req := range []CreateRequest{
			{KeyRange: prefix("j"), StartRev: 3, PrevKV: true},
			{KeyRange: prefix("k"), StartRev: 3, PrevKV: true},
			{KeyRange: prefix("k"), StartRev: 3},
			{KeyRange: single("k"), StartRev: 4, PrevKV: true},
		} {
			s.Create(req)
		}
		got := strings.Join(h.drain(s), "\n")
		for _, want := range []string{
			"0@4: j=2/3(was 1/2)",
			`1@2: canceled reason="` + errBroken.Error() + `"`,
			"2@4: k=b/3 ka=/3 k=c/4",
			"3@4: k=c/4(was b/3)",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("the responses do not contain %q:\n%s", want, got)
			}
		}
		if strings.Contains(got, "1@4: k") {
			t.Errorf("part of a revision was sent:\n%s", got)
		}
		if logs.Len() == 0 {
			t.Error("nothing was logged")
		}
	})
}

// While a previous value is fetched from another member, other watchers get their events.
func TestFetchedPreviousValue(t *testing.T) {
	inBubble(t, Config{}, func(h *harness) {
		arrived := make(chan struct{})
		h.store.fetch = func() { <-arrived }
		h.write(put("k", "a")) // 2
		h.settle()
		s := h.hub.NewStream(nil)
		s.Create(CreateRequest{KeyRange: single("k")})
		s.Create(CreateRequest{KeyRange: prefix("k"), PrevKV: true})
		h.drain(s)
		h.store.breakAt(2, 0, errBroken)
		h.write(put("ka", "x"), put("k", "b"))
		h.expect(s, "0@3: k=b/3")
		h.write(put("k", "c"))
		h.expect(s, "0@4: k=c/4")
		close(arrived)
		h.expect(s, "1@4: ka=x/3 k=b/3(was a/2) k=c/4(was b/3)")
	})
}

// A pass holds the hub's lock while it reads the gap between its own position and the matcher's.
// TestDamageInTheGap checks that damaged records in this gap are left for the next pass.
func TestDamageInTheGap(t *testing.T) {
	for _, damaged := range []int64{2, 5} { // the previous value, the event
		inBubble(t, Config{}, func(h *harness) {
			arrived := make(chan struct{})
			h.store.fetch = func() { <-arrived }
			h.write(put("x", ""), put("k", "a")) // 2
			h.write(put("ka", "x"))
			h.settle()
			h.store.breakAt(3, 0, errBroken) // holds up the first pass
			h.store.breakAt(damaged, 1, errBroken)
			s := h.hub.NewStream(nil)
			s.Create(CreateRequest{KeyRange: prefix("k"), StartRev: 3, PrevKV: true})
			h.drain(s)
			h.write(put("kb", "y"))
			h.write(put("kc", "z"), put("k", "b")) // 5
			h.settle()
			arrived <- struct{}{}
			h.expect(s, "0@5: ka=x/3 kb=y/4")
			close(arrived)
			h.expect(s, "0@5: kc=z/5 k=b/5(was a/2)")
		})
	}
}
