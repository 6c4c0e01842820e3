package transport

import (
	"bytes"
	"fmt"
	"strings"

	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// headerAttacks returns attacks that send endless header blocks, or small header blocks that become large when
// decompressed.
func headerAttacks() []attack {
	piece := make([]byte, 16<<10) // an invalid header, which the server may notice or not
	for i := range piece {
		piece[i] = 0x88 // ":status: 200", indexed
	}
	return []attack{
		{
			"CONTINUATION without end",
			32,
			flood{connections: 4, rounds: 2000, reads: true, unfinished: true, begin: unfinished, round: func(w *wire) {
				w.to.WriteContinuation(1, false, piece)
			}}.run,
		},
		{
			"CONTINUATION, valid fields",
			32,
			flood{connections: 4, rounds: 2000, reads: true, unfinished: true, begin: unfinished, round: func(w *wire) {
				w.to.WriteContinuation(1, false, literals(100))
			}}.run,
		},
		{
			"CONTINUATION, empty",
			32,
			flood{connections: 2, rounds: 200_000, reads: true, unfinished: true, begin: unfinished, round: func(w *wire) {
				w.to.WriteContinuation(1, false, nil)
			}}.run,
		},
		{"header bomb", 32, flood{connections: 4, rounds: 100, reads: true, round: bomb}.run},
		{"headers of 1 MiB", 32, flood{connections: 4, rounds: 20, reads: true, round: func(w *wire) {
			block := bytes.Clone(w.headers(grpcFields(inlineUnary, "x-large", strings.Repeat("a", 1<<20))...))
			w.to.WriteHeaders(http2.HeadersFrameParam{StreamID: w.next, BlockFragment: block[:16384]})
			for block = block[16384:]; len(block) > 16384; block = block[16384:] {
				w.to.WriteContinuation(w.next, false, block[:16384])
			}
			w.to.WriteContinuation(w.next, true, block)
			w.to.WriteData(w.next, true, framed(nil))
			w.next += 2
		}}.run},
		{"large headers, always new", 96, flood{connections: 50, rounds: 60, reads: true, round: func(w *wire) {
			block := bytes.Clone(w.headers(grpcFields(inlineUnary, fmt.Sprintf("x-%d", w.next), strings.Repeat("v", 18_000))...))
			w.to.WriteHeaders(http2.HeadersFrameParam{StreamID: w.next, EndHeaders: true, BlockFragment: block})
			w.to.WriteData(w.next, true, framed(nil))
			w.next += 2
		}}.run},
		{"headers that are always new", 32, flood{connections: 4, rounds: 10_000, reads: true, round: func(w *wire) {
			w.to.WriteData(w.open(false, grpcFields(inlineUnary, fmt.Sprintf("x-%d", w.next), "v")...), true, framed(nil))
		}}.run},
	}
}

// unfinished begins a header block.
func unfinished(w *wire) {
	w.to.WriteHeaders(
		http2.HeadersFrameParam{StreamID: 1, BlockFragment: bytes.Clone(w.headers(grpcFields(inlineUnary)...))},
	)
}

// literals returns a header block whose fields are not added to the dynamic table.
func literals(n int) []byte {
	var b bytes.Buffer
	for i := range n {
		name := fmt.Sprintf("x-field-%d", i)
		b.Write([]byte{0, byte(len(name))})
		b.WriteString(name)
		b.Write([]byte{100})
		b.Write(bytes.Repeat([]byte{'v'}, 100))
	}
	return b.Bytes()
}

// bomb adds one field of 4000 bytes to the dynamic table, and refers to it 12,000 times with one
// byte each: 12 KB become 48 MB.
func bomb(w *wire) {
	block := bytes.Clone(w.headers(grpcFields(inlineUnary)...))
	name := "x-bomb"
	block = append(block, 0x40, byte(len(name))) // a literal, to be indexed
	block = append(block, name...)
	block = append(block, 0x7f, 0xa1, 0x1e) // length 4000: 127 + 0x21 + 0x1e<<7
	block = append(block, bytes.Repeat([]byte{'b'}, 4000)...)
	block = append(block, bytes.Repeat([]byte{0x80 | 62}, 12_000)...)
	id := w.next
	w.next += 2
	w.to.WriteHeaders(http2.HeadersFrameParam{StreamID: id, EndHeaders: true, BlockFragment: block})
	w.to.WriteData(id, true, framed(nil))
}

// messageAttacks returns attacks with incomplete messages, and with messages that are too large
// after decompression.
func messageAttacks() []attack {
	promise := prefix(0, maxRecvBytes)
	zeros := zipped(make([]byte, 64<<20))
	large := framed(body(&testpb.SimpleRequest{Payload: &testpb.Payload{Body: make([]byte, 60_000)}}))
	return []attack{
		{"promises of large messages", 48, func(a *attacker) {
			flood{connections: 4, rounds: 500, reads: true, round: func(w *wire) {
				m := []string{ordinaryUnary, inlineUnary, ordinaryDuplex, inlineDuplex}[int(w.next/2)%4]
				w.to.WriteData(w.open(false, grpcFields(m)...), false, append(bytes.Clone(promise), 1, 2, 3))
			}}.run(a)
		}},
		{"halves of messages", 128, flood{connections: 4, rounds: 100, reads: true, round: func(w *wire) {
			m := []string{ordinaryUnary, inlineUnary}[int(w.next/2)%2]
			id := w.open(false, grpcFields(m)...)
			for b := large[:len(large)-1]; len(b) > 0; b = b[min(len(b), 16384):] {
				w.to.WriteData(id, false, b[:min(len(b), 16384)])
			}
		}}.run},
		// This sends 128 MiB of valid but unfinished messages. Keelson keeps the parts it has received.
		// grpc-go rejects them, because the attacker ignores grpc-go's flow control windows.
		{"large halves of messages", 256, flood{connections: 4, rounds: 20, reads: true, round: func(w *wire) {
			m := []string{ordinaryUnary, inlineUnary}[int(w.next/2)%2]
			id := w.open(false, grpcFields(m)...)
			w.to.WriteData(id, false, prefix(0, maxRecvBytes))
			for range 100 {
				w.to.WriteData(id, false, make([]byte, 16384))
			}
		}}.run},
		{"gzip bomb", 128, flood{connections: 4, rounds: 25, reads: true, round: func(w *wire) {
			m := []string{ordinaryUnary, inlineUnary}[int(w.next/2)%2]
			id := w.open(false, grpcFields(m, "grpc-encoding", "gzip")...)
			for b := zeros; len(b) > 0; b = b[min(len(b), 16384):] {
				w.to.WriteData(id, len(b) <= 16384, b[:min(len(b), 16384)])
			}
		}}.run},
		{"streams without messages", 64, flood{connections: 4, rounds: 2000, reads: true, round: func(w *wire) {
			w.open(false, grpcFields([]string{ordinaryUnary, inlineUnary, ordinaryDuplex, inlineDuplex}[int(w.next/2)%4])...)
		}}.run},
	}
}
