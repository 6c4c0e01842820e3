package transport

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// TestWire compares the responses of Keelson's engine with the baseline's.
func TestWire(t *testing.T) {
	names := engines(t)
	servers := make([]*server, len(names))
	for i, name := range names {
		servers[i] = start(t, serverConfig{Engine: name, Streams: 100})
	}
	for _, c := range wireCases() {
		t.Run(c.name, func(t *testing.T) {
			want := exchange(t, servers[0], c)
			t.Logf("%s: %s", names[0], want)
			for i, s := range servers[1:] {
				expected := want
				if s.engine == keelson && c.ours != "" {
					expected = c.ours
				}
				got := exchange(t, s, c)
				if got != expected && (c.also == "" || got != c.also && want != c.also) {
					t.Errorf("%s: got %s, want %s", names[i+1], got, expected)
				}
			}
		})
	}
}

// exchange sends a case on a new connection and returns all frames of its stream as text.
func exchange(t *testing.T, s *server, c wireCase) string {
	t.Helper()
	w, err := dialWire(s.Plain, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.hello(); err != nil {
		t.Fatal(err)
	}
	c.send(w)
	if err := w.flush(); err != nil {
		return "write: " + err.Error()
	}
	w.SetReadDeadline(deadline())
	w.from.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	w.from.MaxHeaderListSize = 1 << 20
	var frames []string
	var data []byte
	tell := func(format string, args ...any) {
		if len(data) > shownBytes {
			frames = append(frames, fmt.Sprintf("DATA %d bytes with sum %x", len(data), sha256.Sum256(data)))
		} else if data != nil {
			frames = append(frames, fmt.Sprintf("DATA %q", data))
		}
		data = nil
		frames = append(frames, fmt.Sprintf(format, args...))
	}
	for {
		f, err := w.from.ReadFrame()
		if err != nil {
			tell("the end")
			return strings.Join(frames, "; ")
		}
		end := false
		switch f := f.(type) {
		case *http2.MetaHeadersFrame:
			end = f.StreamEnded()
			tell("HEADERS %s end=%v", fieldsText(f.Fields), end)
		case *http2.DataFrame:
			data = append(data, f.Data()...)
			end = f.StreamEnded()
			if end {
				tell("end of DATA")
			}
		case *http2.RSTStreamFrame:
			tell("RST_STREAM %v", f.ErrCode)
			end = true
		case *http2.GoAwayFrame:
			tell("GOAWAY %v %q", f.ErrCode, f.DebugData())
		}
		if end {
			return strings.Join(frames, "; ")
		}
	}
}

// shownBytes is the size of the largest response whose bytes are included in the text.
const shownBytes = 400

func fieldsText(fields []hpack.HeaderField) string {
	var all []string
	for _, f := range fields {
		all = append(all, fmt.Sprintf("%s=%q", f.Name, f.Value))
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}
