package transport

import (
	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// wideOpen sets the largest window.
var wideOpen = settings{{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1}}

// shut sets a window of 0, so the server cannot send any messages.
var shut = settings{{ID: http2.SettingInitialWindowSize, Val: 0}}

// readerAttacks returns attacks that request large responses and read little or nothing
// (CVE-2019-9511, -9517). Each requests more than the memory limit in total.
func readerAttacks() []attack {
	resp := body(&testpb.SimpleRequest{ResponseSize: 256 << 10})
	var sizes []*testpb.ResponseParameters
	for range 64 {
		sizes = append(sizes, &testpb.ResponseParameters{Size: 64 << 10})
	}
	stream := body(&testpb.StreamingOutputCallRequest{ResponseParameters: sizes}) // 4 MiB of responses
	widen := func(w *wire) { w.to.WriteWindowUpdate(0, 1<<31-1-65535) }
	return []attack{
		// After the requests are handled there are 128 responses of 256 KiB: 32 MiB, and twice as
		// much while they are encoded.
		{"answers not read", 160, flood{connections: 4, rounds: 32, settings: wideOpen, begin: widen, round: func(w *wire) {
			w.call([]string{ordinaryUnary, inlineUnary}[int(w.next/2)%2], resp)
		}}.run},
		{"streams not read", 128, flood{connections: 4, rounds: 64, settings: wideOpen, begin: widen, round: func(w *wire) {
			w.call([]string{ordinaryStreaming, inlineStreaming}[int(w.next/2)%2], stream)
		}}.run},
		{"zero windows, streams", 160, flood{connections: 4, rounds: 128, settings: shut, reads: true, round: func(w *wire) {
			w.call([]string{ordinaryStreaming, inlineStreaming}[int(w.next/2)%2], stream)
		}}.run},
		{"zero windows, answers", 160, flood{connections: 4, rounds: 32, settings: shut, reads: true, round: func(w *wire) {
			w.call([]string{ordinaryUnary, inlineUnary}[int(w.next/2)%2], resp)
		}}.run},
		{"pages not read", 128, flood{connections: 4, rounds: 100, settings: shut, reads: true, round: func(w *wire) {
			w.open(true, ":method", "GET", ":scheme", "http", ":authority", "a", ":path", "/large")
		}}.run},
		// All responses fit into the buffers of the sockets. Most of the memory is garbage that was
		// not collected yet.
		{"readers of a byte at a time", 128, func(a *attacker) {
			parallel(16, func(int) {
				w, ok := a.connect()
				if !ok || w.hello(wideOpen...) != nil {
					return
				}
				widen(w)
				w.call(ordinaryStreaming, stream)
				w.call(inlineStreaming, stream)
				if w.flush() != nil {
					a.wasCut("cut")
					return
				}
				w.SetReadDeadline(deadline())
				for range holdCalls {
					if _, err := w.Read(make([]byte, 1)); err != nil {
						a.wasCut("cut")
						return
					}
					a.victim.wait(1)
				}
			})
		}},
	}
}

// windowAttacks returns attacks on flow control.
func windowAttacks() []attack {
	large := body(&testpb.SimpleRequest{ResponseSize: 1 << 20})
	wantMuch := body(
		&testpb.StreamingOutputCallRequest{
			ResponseParameters: []*testpb.ResponseParameters{{Size: 1 << 20}, {Size: 1 << 20}},
		},
	)
	return []attack{
		{
			"window increments of one",
			64,
			flood{connections: 2, rounds: 30_000, settings: shut, reads: true, begin: func(w *wire) {
				w.call(ordinaryUnary, large)
				w.call(inlineUnary, large)
			}, round: func(w *wire) {
				w.to.WriteWindowUpdate(1, 1)
				w.to.WriteWindowUpdate(3, 1)
			}}.run,
		},
		{
			"initial windows of one",
			64,
			flood{
				connections: 2,
				rounds:      2000,
				settings:    settings{{ID: http2.SettingInitialWindowSize, Val: 1}},
				reads:       true,
				round: func(w *wire) {
					w.call([]string{ordinaryUnary, inlineUnary}[int(w.next/2)%2], body(&testpb.SimpleRequest{ResponseSize: 5000}))
				},
			}.run,
		},
		{"window overflow", 64, func(a *attacker) {
			parallel(4, func(int) {
				for i := range 100 {
					w, ok := a.connect()
					if !ok || w.hello(shut...) != nil {
						return
					}
					id := w.call(inlineUnary, body(&testpb.SimpleRequest{ResponseSize: 100_000}))
					for range 3 {
						w.to.WriteWindowUpdate([]uint32{0, id}[i%2], 1<<31-1)
					}
					w.to.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1<<31 - 1})
					if w.flush() != nil {
						a.wasCut("cut")
					}
					// If all 400 connections were open in a slow server, they would exceed its budget, and it might
					// evict the other client between two calls.
					w.hangUp()
				}
			})
			a.hold()
		}},
		// The handlers wait for a window, so ordinary handlers do not receive.
		{"more than the window", 128, flood{connections: 4, rounds: 20, settings: shut, reads: true, round: func(w *wire) {
			id := w.open(false, grpcFields([]string{ordinaryDuplex, inlineDuplex}[int(w.next/2)%2])...)
			w.to.WriteData(id, false, framed(wantMuch))
			for range 100 {
				w.to.WriteData(
					id,
					false,
					framed(body(&testpb.StreamingOutputCallRequest{Payload: &testpb.Payload{Body: make([]byte, 16000)}})),
				)
			}
		}}.run},
	}
}
