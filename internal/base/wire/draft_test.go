package wire

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

// TestReader checks that the pieces add up to the whole message, whatever their length.
func TestReader(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		kvs := make([][]byte, rng.IntN(20))
		for i := range kvs {
			kvs[i] = bytes.Repeat([]byte{byte(i)}, rng.IntN(400))
		}
		h := ResponseHeader{ClusterID: rng.Uint64(), MemberID: 2, Revision: rng.Int64N(1000), RaftTerm: 3}
		more, count := rng.IntN(2) == 0, rng.Int64N(300)
		want := NewRangeResponse(h, kvs, more, count).Bytes()
		again := func() *Reader { return NewRangeReader(h, &elements{kvs: kvs}, more, count) }
		if rng.IntN(2) == 0 {
			head := &h
			if rng.IntN(2) == 0 {
				head = nil
			}
			want = NewRangeStreamResponse(head, kvs, more, count).Bytes()
			again = func() *Reader { return NewRangeStreamReader(head, &elements{kvs: kvs}, more, count) }
		}
		if n := again().Size(); n != len(want) {
			t.Fatalf("Size() = %d, want %d", n, len(want))
		}
		if err := iotest.TestReader(again(), want); err != nil {
			t.Fatal(err)
		}
		if f, err := ReadFrame(len(want), again()); err != nil || !bytes.Equal(f.Bytes(), want) {
			t.Fatalf("ReadFrame failed or returned the wrong bytes (error: %v)", err)
		}
		r, piece, got := again(), make([]byte, 1+rng.IntN(700)), []byte(nil)
		for {
			n, err := r.Read(piece)
			got = append(got, piece[:n]...)
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil || n < len(piece) && len(got) < len(want) {
				t.Fatalf("read %d bytes, want %d (error: %v)", n, len(piece), err)
			}
		}
		if !bytes.Equal(got, want) {
			t.Fatal("the pieces are not the message")
		}
	}
}

// elements is an in-memory implementation of Elements.
type elements struct {
	kvs  [][]byte
	fail error // returned in place of the last element
}

func (e *elements) Len() int { return len(e.kvs) }

func (e *elements) Bytes() (n int) {
	for _, kv := range e.kvs {
		n += SizeElement(len(kv))
	}
	return n
}

func (e *elements) Next() ([]byte, error) {
	if len(e.kvs) == 1 && e.fail != nil {
		return nil, e.fail
	}
	kv := e.kvs[0]
	e.kvs = e.kvs[1:]
	return kv, nil
}

// TestReaderBreaks checks that Read returns the bytes before an unreadable element, and then keeps returning
// the error.
func TestReaderBreaks(t *testing.T) {
	broken := errors.New("broken")
	list := func() *elements {
		return &elements{kvs: [][]byte{[]byte("one"), []byte("two"), []byte("three")}, fail: broken}
	}
	r := NewRangeReader(ResponseHeader{}, list(), false, 3)
	b := make([]byte, r.Size())
	n, err := io.ReadFull(r, b)
	if want := r.Size() - SizeElement(len("three")) - sizeVarint(3); n != want || !errors.Is(err, broken) {
		t.Errorf("ReadFull = %d, %v; want %d and the injected error", n, err, want)
	}
	for range 2 {
		if n, err := r.Read(b); n != 0 || !errors.Is(err, broken) {
			t.Errorf("Read after the failure = %d, %v; want 0 and the injected error", n, err)
		}
	}
	if _, err := ReadFrame(r.Size(), NewRangeReader(ResponseHeader{}, list(), false, 3)); !errors.Is(err, broken) {
		t.Errorf("ReadFrame error = %v, want the injected error", err)
	}
}
