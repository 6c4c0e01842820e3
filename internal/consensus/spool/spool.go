package spool

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
)

// Reasons for which a message is lost, other than errors of the file system.
var (
	ErrFull    = errors.New("the spool has reached its size limit, or the disk is nearly full")
	ErrExpired = errors.New("the message waited in the spool for longer than the request timeout")
	ErrDamaged = errors.New("a record in the spool is damaged")
)

// Config is the configuration of a Spool. All fields are required.
type Config struct {
	FS     vfs.FS
	Dir    string
	Clock  clock.Clock
	Secret io.Reader // source of the keys
	// MaxBytes limits the total size of the files. They also take no more than 1/8 of the free disk space.
	MaxBytes int64
	// MaxAge is how long a message may wait. Under lasting overload, the queue would otherwise deliver only
	// proposals whose clients have already given up.
	MaxAge time.Duration
}

const (
	freeShare   = 8 // see Config.MaxBytes
	lengthBytes = 4
	timeBytes   = 8
)

// Spool is a first-in, first-out queue of messages. Its methods may be called from any goroutine, and wait for
// the disk.
type Spool struct {
	cfg Config
	// lock guards the other fields. It is a channel because it is held during I/O, and a goroutine that waits for
	// a mutex would stop the simulator's clock.
	lock    chan struct{}
	reading *file // nil or has unread records
	writing *file // nil or has unread records
}

// file is one temporary file.
type file struct {
	vfs.File
	name    string
	linked  bool // the name could not be removed while the file is open, as on Windows
	aead    cipher.AEAD
	created time.Time
	limit   int64 // for this file and the one that is being read together
	size    int64
	next    int64 // offset of the first unread record
	unread  int
	err     error // set once a read has failed, after which the remaining records cannot be found
	buf     []byte
}

// New returns an empty Spool. It does not touch the disk.
func New(cfg Config) *Spool { return &Spool{cfg: cfg, lock: make(chan struct{}, 1)} }

// Put appends a copy of m. After an error, m is not in the queue and the other messages are unaffected.
func (s *Spool) Put(m *pb.Message) error {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	if s.writing == nil {
		f, err := s.create()
		if err != nil {
			return fmt.Errorf("create a spool file: %w", err)
		}
		s.writing = f
	}
	limit := s.writing.limit
	if s.reading != nil {
		limit -= s.reading.size
	}
	err := s.writing.append(m, s.cfg.Clock.Now(), limit)
	if s.writing.unread == 0 {
		s.discard(s.writing)
		s.writing = nil
	}
	return err
}

// Take removes and returns the oldest message, or nil if the queue is empty. An error means that exactly one message
// was removed and is lost.
func (s *Spool) Take() (*pb.Message, error) {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	if s.reading == nil {
		s.reading, s.writing = s.writing, nil
	}
	f := s.reading
	if f == nil {
		return nil, nil
	}
	var m *pb.Message
	var arrived time.Time
	if f.err == nil {
		m, arrived, f.err = f.read()
	}
	f.unread--
	if f.unread == 0 {
		s.discard(f)
		s.reading = nil
	}
	switch {
	case f.err != nil:
		return nil, f.err
	case s.cfg.Clock.Now().Sub(arrived) > s.cfg.MaxAge:
		return nil, ErrExpired
	}
	return m, nil
}

// Clear discards all messages and closes the files.
func (s *Spool) Clear() {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	s.discard(s.reading)
	s.discard(s.writing)
	s.reading, s.writing = nil, nil
}

// create returns an empty file with a key of its own.
func (s *Spool) create() (*file, error) {
	free, err := s.cfg.FS.FreeBytes(s.cfg.Dir)
	if err != nil {
		return nil, err
	}
	var key [32]byte
	if _, err := io.ReadFull(s.cfg.Secret, key[:]); err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key[:])
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	// Two names are enough, so a file that a crash has left behind is eventually replaced.
	name := path.Join(s.cfg.Dir, "spool0.tmp")
	if s.reading != nil && s.reading.name == name {
		name = path.Join(s.cfg.Dir, "spool1.tmp")
	}
	f, err := s.cfg.FS.Create(name)
	if err != nil {
		return nil, err
	}
	err = s.cfg.FS.Remove(name)
	return &file{
		File: f, name: name, linked: err != nil, aead: aead, created: s.cfg.Clock.Now(),
		limit: min(s.cfg.MaxBytes, free/freeShare),
	}, nil
}

// discard closes f, which may be nil. It ignores errors, because the content is not needed anymore.
func (s *Spool) discard(f *file) {
	if f == nil {
		return
	}
	_ = f.Close()
	if f.linked {
		_ = s.cfg.FS.Remove(f.name)
	}
}

// append writes a record, unless the file would grow beyond limit bytes.
func (f *file) append(m *pb.Message, now time.Time, limit int64) error {
	sealed := timeBytes + proto.Size(m) + f.aead.Overhead()
	if f.size+int64(lengthBytes+sealed) > limit {
		return ErrFull
	}
	f.buf = slices.Grow(f.buf[:0], lengthBytes+sealed)
	b := binary.BigEndian.AppendUint32(f.buf, uint32(sealed))
	b = binary.BigEndian.AppendUint64(b, uint64(now.Sub(f.created)))
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	if err != nil {
		return err
	}
	b = f.aead.Seal(b[:lengthBytes], nonce(f.size), b[lengthBytes:], nil)
	if _, err := f.WriteAt(b, f.size); err != nil {
		f.limit = 0 // another record at this offset would reuse the nonce
		return fmt.Errorf("write to the spool: %w", err)
	}
	f.size += int64(len(b))
	f.unread++
	return nil
}

// read returns the next record's message and its time of arrival.
func (f *file) read() (*pb.Message, time.Time, error) {
	var head [lengthBytes]byte
	if _, err := f.ReadAt(head[:], f.next); err != nil {
		return nil, time.Time{}, fmt.Errorf("read from the spool: %w", err)
	}
	sealed := int64(binary.BigEndian.Uint32(head[:]))
	if sealed > int64(cap(f.buf)) { // every record was written from this buffer
		return nil, time.Time{}, ErrDamaged
	}
	b := f.buf[:sealed]
	if _, err := f.ReadAt(b, f.next+lengthBytes); err != nil {
		return nil, time.Time{}, fmt.Errorf("read from the spool: %w", err)
	}
	b, err := f.aead.Open(b[:0], nonce(f.next), b, nil)
	if err != nil {
		return nil, time.Time{}, ErrDamaged
	}
	f.next += lengthBytes + sealed
	m := new(pb.Message)
	if err := proto.Unmarshal(b[timeBytes:], m); err != nil {
		return nil, time.Time{}, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return m, f.created.Add(time.Duration(binary.BigEndian.Uint64(b))), nil
}

// nonce returns the nonce of the record at the given offset.
func nonce(offset int64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 4, 12), uint64(offset))
}
