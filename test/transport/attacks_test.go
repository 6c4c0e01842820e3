package transport

import (
	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

type settings = []http2.Setting

// attacks returns all attacks: floods of frames, incomplete or compressed messages and headers,
// clients that do not read, and connections that stop.
func attacks() []attack {
	var all []attack
	for _, group := range [][]attack{
		resetAttacks(), frameFloods(), headerAttacks(), messageAttacks(), readerAttacks(), windowAttacks(),
		standstills(),
	} {
		all = append(all, group...)
	}
	return all
}

// resetAttacks returns attacks that start calls and reset them immediately, so that the limit on open streams
// has no effect (CVE-2023-44487). In some of the attacks, an invalid frame makes the server reset the streams
// instead (CVE-2025-8671).
func resetAttacks() []attack {
	work := body(&testpb.SimpleRequest{ResponseSize: 1000})
	turn := func(w *wire, methods ...string) string { return methods[int(w.next/2)%len(methods)] }
	return []attack{
		{"rapid reset", 96, flood{connections: 2, rounds: 30_000, reads: true, round: func(w *wire) {
			w.to.WriteRSTStream(w.call(turn(w, ordinaryUnary, inlineUnary), work), http2.ErrCodeCancel)
		}}.run},
		{"rapid reset of slow calls", 96, flood{connections: 2, rounds: 30_000, reads: true, round: func(w *wire) {
			w.to.WriteRSTStream(w.call(turn(w, slowWait, inlineWait), nil), http2.ErrCodeCancel)
		}}.run},
		{"reset by the server", 96, flood{connections: 2, rounds: 30_000, reads: true, round: func(w *wire) {
			w.to.WriteWindowUpdate(w.call(turn(w, slowWait, inlineWait), nil), 0)
		}}.run},
		{"reset by the server, not read", 96, flood{connections: 4, rounds: 5_000, readsLate: true, round: func(w *wire) {
			w.to.WriteWindowUpdate(w.call(turn(w, slowWait, inlineWait), nil), 0)
		}}.run},
		{"reset of streams", 96, flood{connections: 2, rounds: 30_000, reads: true, round: func(w *wire) {
			id := w.open(false, grpcFields(turn(w, ordinaryDuplex, inlineDuplex))...)
			w.to.WriteRSTStream(id, http2.ErrCodeCancel)
		}}.run},
	}
}

// frameFloods returns attacks with cheap frames that need a response, or have no effect
// (CVE-2019-9512, -9515, -9518). If the attacker does not read the responses, they accumulate.
func frameFloods() []attack {
	return []attack{
		{
			"pings, not read",
			32,
			flood{
				connections: 2,
				rounds:      200_000,
				readsLate:   true,
				round:       func(w *wire) { w.to.WritePing(false, [8]byte{1}) },
			}.run,
		},
		{
			"pings",
			32,
			flood{connections: 2, rounds: 200_000, reads: true, round: func(w *wire) { w.to.WritePing(false, [8]byte{1}) }}.run,
		},
		{"settings, not read", 32, flood{connections: 2, rounds: 200_000, readsLate: true, round: func(w *wire) {
			w.to.WriteSettings(http2.Setting{ID: http2.SettingHeaderTableSize, Val: 4096})
		}}.run},
		{
			"settings that move 1000 windows",
			32,
			flood{connections: 2, rounds: 10_000, reads: true, begin: waiting(1000), round: func(w *wire) {
				w.to.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
				w.to.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
			}}.run,
		},
		{
			"empty DATA",
			32,
			flood{
				connections: 2,
				rounds:      200_000,
				reads:       true,
				begin:       opened(ordinaryDuplex, inlineDuplex),
				round: func(w *wire) {
					w.to.WriteData(1, false, nil)
					w.to.WriteData(3, false, nil)
				},
			}.run,
		},
		{
			"DATA of padding",
			32,
			flood{
				connections: 2,
				rounds:      20_000,
				reads:       true,
				begin:       opened(ordinaryDuplex, inlineDuplex),
				round: func(w *wire) {
					w.to.WriteDataPadded(1, false, nil, make([]byte, 255))
				},
			}.run,
		},
		{
			"messages byte by byte",
			32,
			flood{
				connections: 2,
				rounds:      100_000,
				reads:       true,
				begin:       opened(ordinaryDuplex, inlineDuplex),
				round: func(w *wire) {
					w.to.WriteData(1, false, []byte{0})
					w.to.WriteData(3, false, []byte{0})
				},
			}.run,
		},
		{"priorities", 32, flood{connections: 2, rounds: 200_000, reads: true, round: func(w *wire) {
			w.next += 2
			w.to.WritePriority(w.next, http2.PriorityParam{StreamDep: w.next - 2, Weight: 7})
		}}.run},
		{"frames of unknown types", 32, flood{connections: 2, rounds: 100_000, reads: true, round: func(w *wire) {
			w.to.WriteRawFrame(0xaa, 0xff, 0, []byte("nothing"))
		}}.run},
		{"window updates", 32, flood{connections: 2, rounds: 100_000, reads: true, begin: waiting(1), round: func(w *wire) {
			w.to.WriteWindowUpdate(0, 1)
			w.to.WriteWindowUpdate(1, 1)
		}}.run},
		{"answers to nothing", 32, flood{connections: 2, rounds: 100_000, reads: true, round: func(w *wire) {
			w.to.WritePing(true, [8]byte{9})
			w.to.WriteSettingsAck()
		}}.run},
	}
}

// waiting returns a function that starts n calls that block in their handlers.
func waiting(n int) func(*wire) {
	return func(w *wire) {
		for i := range n {
			w.call([]string{slowWait, inlineWait}[i%2], nil)
		}
	}
}

// opened returns a function that opens one stream for each of the given methods.
func opened(methods ...string) func(*wire) {
	return func(w *wire) {
		for _, m := range methods {
			w.open(false, grpcFields(m)...)
		}
	}
}
