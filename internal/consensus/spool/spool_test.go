package spool

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/fakeclock"
)

const (
	testDir      = "/member"
	valueBytes   = 10_000
	testMaxBytes = 10*valueBytes + 1000 // ten messages
	testMaxAge   = 7 * time.Second
)

type fixture struct {
	*Spool
	t      *testing.T
	disk   *memfs.Mem
	faults *memfs.Faulty
	clock  *fakeclock.Clock
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, disk: memfs.NewMem(), clock: fakeclock.New(time.Unix(0, 0))}
	if err := f.disk.MkdirAll(testDir); err != nil {
		t.Fatal(err)
	}
	f.faults = memfs.NewFaulty(f.disk)
	f.Spool = New(Config{
		FS: f.faults, Dir: testDir, Clock: f.clock, Secret: rand.NewChaCha8([32]byte{}),
		MaxBytes: testMaxBytes, MaxAge: testMaxAge,
	})
	return f
}

func proposal(i int) *pb.Message {
	data := fmt.Appendf(nil, "secret %*d", valueBytes-7, i)
	return &pb.Message{Type: pb.MsgProp.Enum(), From: proto.Uint64(2), Entries: []*pb.Entry{{Data: data}}}
}

func (f *fixture) put(i int, want error) {
	f.t.Helper()
	if err := f.Put(proposal(i)); !errors.Is(err, want) {
		f.t.Fatalf("Put of message %d = %v, want %v", i, err, want)
	}
}

func (f *fixture) take(i int) {
	f.t.Helper()
	if m, err := f.Take(); err != nil || !proto.Equal(m, proposal(i)) {
		f.t.Fatalf("Take returned another message or the error %v, want message %d", err, i)
	}
}

// takeNothing checks that Take returns no message and the given error, which is nil for an empty queue.
func (f *fixture) takeNothing(want error) {
	f.t.Helper()
	if m, err := f.Take(); m != nil || !errors.Is(err, want) {
		f.t.Fatalf("Take returned a message: %v, and the error %v; want no message and %v", m != nil, err, want)
	}
}

// TestQueue passes far more than MaxBytes through a queue that never becomes empty.
func TestQueue(t *testing.T) {
	f := newFixture(t)
	f.disk.OnWrite(func(name string, b []byte) {
		if bytes.Contains(b, []byte("secret")) {
			t.Errorf("%s received a value in plaintext, want it encrypted", name)
		}
	})
	const waiting, total = 3, 100
	for i := range total + waiting {
		if i < total {
			f.put(i, nil)
		}
		if i >= waiting {
			f.take(i - waiting)
		}
		if names, err := f.disk.List(testDir); len(names) > 0 || err != nil {
			t.Fatalf("the directory lists %v (error %v), want nothing that a crash could leave behind", names, err)
		}
	}
	f.takeNothing(nil)
}

func TestSizeLimit(t *testing.T) {
	f := newFixture(t)
	for i := range 6 {
		f.put(i, nil)
	}
	f.take(0) // the first file counts until all of it has been read
	for i := 6; i < 10; i++ {
		f.put(i, nil)
	}
	f.put(10, ErrFull)
	for i := 1; i < 10; i++ {
		f.take(i)
	}
	f.takeNothing(nil)

	f.disk.SetQuota(freeShare * valueBytes * 3 / 2)
	f.put(0, nil)
	f.put(1, ErrFull)
}

func TestExpiry(t *testing.T) {
	f := newFixture(t)
	f.put(0, nil)
	f.clock.Advance(time.Second)
	f.put(1, nil)
	f.clock.Advance(testMaxAge)
	f.takeNothing(ErrExpired)
	f.take(1)
}

// TestDiskErrors checks that each lost message is reported once, and that the queue works again afterward.
func TestDiskErrors(t *testing.T) {
	f := newFixture(t)
	f.put(0, nil)
	f.faults.Inject(memfs.Rule{Op: memfs.OpWrite, Times: 1, Err: vfs.ErrNoSpace, Short: 100})
	f.put(1, vfs.ErrNoSpace)
	f.take(0)
	for read := 1; read <= 2; read++ { // the length, then the payload
		f.put(2, nil)
		f.put(3, nil)
		f.faults.Inject(memfs.Rule{Op: memfs.OpRead, Nth: read, Times: 1, FlipBit: 1})
		f.takeNothing(ErrDamaged)
		f.put(4, nil)
		f.takeNothing(ErrDamaged)
		f.take(4)
	}
	f.takeNothing(nil)
}

// TestOpenFilesCannotBeRemoved imitates Windows.
func TestOpenFilesCannotBeRemoved(t *testing.T) {
	f := newFixture(t)
	f.faults.Inject(memfs.Rule{Op: memfs.OpRemove, Times: 2, Err: errors.New("the file is in use")})
	f.put(0, nil)
	f.put(1, nil)
	f.take(0)
	f.put(2, nil)
	f.take(1)
	f.Clear()
	f.takeNothing(nil)
	if names, err := f.disk.List(testDir); len(names) > 0 || err != nil {
		t.Errorf("after Clear, the directory lists %v (error %v), want nothing", names, err)
	}
}
