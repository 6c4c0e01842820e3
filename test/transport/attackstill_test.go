package transport

import (
	"bytes"

	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// standstills returns attacks with connections that stop inside a frame or message, and with frames
// that are too large.
func standstills() []attack {
	half := func(n int, after bool, bytes []byte) func(*attacker) {
		return func(a *attacker) {
			stand(a, n, func(w *wire) {
				if after {
					w.hello()
				}
				w.out.Write(bytes)
			})
		}
	}
	head := func(length int, kind http2.FrameType, flags http2.Flags, stream byte) []byte {
		return []byte{byte(length >> 16), byte(length >> 8), byte(length), byte(kind), byte(flags), 0, 0, 0, stream}
	}
	block := func(end bool) []byte {
		w := &wire{}
		w.to = http2.NewFramer(&w.out, nil)
		w.to.WriteRawFrame(http2.FrameHeaders, map[bool]http2.Flags{true: http2.FlagHeadersEndHeaders}[end], 1, literals(20))
		return w.out.Bytes()
	}
	return []attack{
		{"half a preface", 32, half(500, false, []byte(http2.ClientPreface[:10]))},
		{"nothing at all", 32, half(500, false, nil)},
		{"half a frame header", 32, half(500, true, []byte{0, 0, 1})},
		{
			"half a frame",
			32,
			half(500, true, append(head(16384, http2.FrameHeaders, http2.FlagHeadersEndHeaders, 1), make([]byte, 8000)...)),
		},
		{"half a header block", 32, half(500, true, block(false))},
		{"half of DATA", 32, func(a *attacker) {
			stand(a, 500, func(w *wire) {
				w.hello()
				w.open(false, grpcFields(inlineUnary)...)
				w.out.Write(head(16384, http2.FrameData, 0, 1))
				w.out.Write(prefix(0, 100_000))
			})
		}},
		{"1000 idle connections", 48, func(a *attacker) {
			stand(a, 1000, func(w *wire) {
				w.hello()
				w.call(inlineUnary, nil)
				w.call(ordinaryUnary, nil)
			})
		}},
		{"1000 connections, busy once", 128, func(a *attacker) {
			stand(a, 1000, func(w *wire) {
				w.hello()
				for range 40 {
					w.call(inlineUnary, body(&testpb.SimpleRequest{Payload: &testpb.Payload{Body: make([]byte, 1000)}}))
				}
			})
		}},
		{"oversized frames", 32, func(a *attacker) {
			kinds := []http2.FrameType{
				http2.FrameData,
				http2.FrameHeaders,
				http2.FrameSettings,
				http2.FrameContinuation,
				http2.FrameGoAway,
				0xaa,
			}
			n := 0
			stand(a, 200, func(w *wire) {
				w.hello()
				w.open(false, grpcFields(inlineDuplex)...)
				w.out.Write(head(1<<24-1, kinds[n%len(kinds)], 0, 1))
				w.out.Write(bytes.Repeat([]byte{0}, 64<<10))
				n++
			})
		}},
		{"one byte at a time", 32, func(a *attacker) {
			parallel(8, func(int) {
				w, ok := a.connect()
				if !ok {
					return
				}
				w.hello()
				for range 40 {
					w.call(inlineUnary, make([]byte, 30))
				}
				for _, b := range bytes.Clone(w.out.Bytes()) {
					w.out.Reset()
					w.out.WriteByte(b)
					if w.flush() != nil {
						a.wasCut("cut")
						return
					}
				}
			})
			a.hold()
		}},
	}
}

// stand opens n connections, each of which sends the frames written by the begin function and then goes
// silent.
func stand(a *attacker, n int, begin func(*wire)) {
	ears := make([]*ear, 0, n)
	for range n {
		w, ok := a.connect()
		if !ok {
			return
		}
		begin(w)
		ears = append(ears, w.listen())
		w.flush() // the ear notices the end of the connection
	}
	a.hold()
	for _, e := range ears {
		select {
		case <-e.ended:
			a.wasCut(e.why)
		default:
		}
	}
}
