package revlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"strconv"
	"strings"
	"sync/atomic"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// A segment file begins with a header, see docs/reference/format/segment.md:
//
//	magic 8 | version u32 | flags u32 | id u64 | zero u32 | crc u32
//
// In an encrypted segment, the header is followed by the encryption.Info.
const (
	headerBytes    = 32
	segmentVersion = 1
	flagEncrypted  = 1

	encryptedHeaderBytes = headerBytes + encryption.InfoBytes

	// maxFileBytes is a header and MaxSegmentBytes plus one record of MaxRecordBytes, all
	// encrypted. Offsets in a file fit into 32 bits.
	maxFileBytes = encryptedHeaderBytes + recordPrefixBytes + maxMetaBytes + MaxSegmentBytes + MaxRecordBytes +
		(MaxSegmentBytes/minRecordBytes+1)*encryptedOverhead
	_ = uint32(maxFileBytes)
)

const segmentMagic = "KEELREVL"

const (
	segmentSuffix = ".seg"
	sidecarSuffix = ".idx"
	tempSuffix    = ".tmp"
)

// segFile is the file of one segment.
type segFile struct {
	id       uint64   // set once
	name     string   // set once
	f        vfs.File // set once; closed when refs reaches zero
	capacity int64    // preallocated length, or 0 if the file already existed; set once
	// key is nil if the file is plaintext. It is set before the file has records; Log.mu guards it
	// until then.
	key *encryption.FileKey
	// repair is Options.Repair. Set once.
	repair func(base.Revision, uint32, *CorruptError) (Record, error)

	// mapping is nil if the platform does not support mappings, or if a mapping would not show later writes.
	// It is set at most once while the file is in use.
	mapping atomic.Pointer[mapping]

	// write serializes the flushes of the applier and of SyncTo, so that each byte
	// is written once.
	write struct {
		turn
		written int64 // bytes of the file that are written
	}

	// refs counts the segment sets that name the file. Guarded by Log.mu.
	refs int

	// Guarded by Log.durable.
	synced   int64 // bytes known to be durable
	finished bool  // sealed, cut to its length and with a sidecar
}

// mapping is a read-only memory mapping of a file.
type mapping struct {
	data  []byte
	unmap func() error
}

func segmentName(dir string, id uint64) string {
	return path.Join(dir, fmt.Sprintf("%016x", id)+segmentSuffix)
}

func sidecarName(dir string, id uint64) string {
	return path.Join(dir, fmt.Sprintf("%016x", id)+sidecarSuffix)
}

// parseName splits a base name into ID and suffix.
func parseName(name string) (id uint64, suffix string, ok bool) {
	digits, rest, found := strings.Cut(name, ".")
	if !found || len(digits) != 16 {
		return 0, "", false
	}
	id, err := strconv.ParseUint(digits, 16, 64)
	return id, "." + rest, err == nil
}

func appendHeader(dst []byte, id uint64, flags uint32) []byte {
	at := len(dst)
	dst = append(dst, segmentMagic...)
	dst = binary.LittleEndian.AppendUint32(dst, segmentVersion)
	dst = binary.LittleEndian.AppendUint32(dst, flags)
	dst = binary.LittleEndian.AppendUint64(dst, id)
	dst = binary.LittleEndian.AppendUint32(dst, 0)
	return binary.LittleEndian.AppendUint32(dst, crc32.Checksum(dst[at:], crcTable))
}

// newHeader returns a header for the segment with the given ID, and the key for its records. The key is nil
// for plaintext.
func (l *Log) newHeader(id uint64) ([]byte, *encryption.FileKey, error) {
	header := appendHeader(nil, id, flagEncrypted)
	key, info, err := l.opts.Keys.NewFile(header)
	if key == nil {
		return appendHeader(nil, id, 0), nil, err
	}
	return append(header, info...), key, nil
}

// readHeader reads and checks the header of segment id. The error is a *CorruptError, a
// *encryption.MissingKeyError, encryption.ErrWrongKey, or an I/O error. The key is nil if the
// segment is plaintext.
func readHeader(f vfs.File, id uint64, keys *encryption.Keys) (*encryption.FileKey, error) {
	b := make([]byte, encryptedHeaderBytes)
	n, err := f.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	b = b[:n]
	if why := checkHeader(b, id); why != "" {
		return nil, &CorruptError{File: f.Name(), Reason: why}
	}
	if !isEncrypted(b) && keys.Strict() {
		return nil, &CorruptError{File: f.Name(), Reason: encryption.ErrPlaintext.Error()}
	}
	if !isEncrypted(b) {
		return nil, nil
	}
	key, err := keys.OpenFile(b[:headerBytes], b[headerBytes:])
	if err != nil {
		return nil, fmt.Errorf("revlog: %s: %w", f.Name(), err)
	}
	return key, nil
}

// isEncrypted reports whether a valid header has the encryption flag set.
func isEncrypted(header []byte) bool { return binary.LittleEndian.Uint32(header[12:]) == flagEncrypted }

// checkHeader returns the reason why b does not begin with the header of the segment with the given ID, or ""
// if it does.
func checkHeader(b []byte, id uint64) string {
	switch {
	case len(b) < headerBytes:
		return "the file ends inside the header"
	case string(b[:8]) != segmentMagic:
		return "this is not a segment file"
	case crc32.Checksum(b[:headerBytes-4], crcTable) != binary.LittleEndian.Uint32(b[headerBytes-4:]):
		return "the checksum of the header does not match"
	case binary.LittleEndian.Uint32(b[8:]) != segmentVersion:
		return fmt.Sprintf("version %d is not known to this release", binary.LittleEndian.Uint32(b[8:]))
	case binary.LittleEndian.Uint32(b[12:])&^flagEncrypted != 0:
		return fmt.Sprintf("flags %#x are not known to this release", binary.LittleEndian.Uint32(b[12:]))
	case binary.LittleEndian.Uint64(b[16:]) != id:
		return fmt.Sprintf("this is segment %016x", binary.LittleEndian.Uint64(b[16:]))
	}
	if isEncrypted(b) {
		if _, err := encryption.DataKeyNumber(b[:headerBytes], b[headerBytes:min(len(b), encryptedHeaderBytes)]); err != nil {
			return err.Error()
		}
	}
	return ""
}

// newFile creates a segment with its header and preallocates the given number of bytes. If it
// returns an error, the file does not exist.
func (l *Log) newFile(size int64) (_ *segFile, err error) {
	l.mu.Lock()
	id := l.mu.nextID
	l.mu.nextID++
	l.mu.Unlock()
	name := segmentName(l.opts.Dir, id)
	f, err := l.opts.FS.Create(name)
	if err != nil {
		return nil, err
	}
	l.dirDirty.Store(true)
	sf := &segFile{id: id, name: name, f: f, capacity: size, repair: l.opts.Repair}
	sf.write.turn = make(turn, 1)
	if err := l.initFile(sf); err != nil {
		return nil, errors.Join(err, f.Close(), l.opts.FS.Remove(name))
	}
	return sf, nil
}

func (l *Log) initFile(sf *segFile) error {
	f := sf.f
	if err := f.Preallocate(sf.capacity); err != nil {
		return err
	}
	// Map the file before writing the header, to find out whether mappings on this file system
	// reflect later writes.
	before, unmap, ok, err := f.Map(headerBytes)
	if err != nil {
		l.opts.Logger.Warn("segment cannot be mapped, reading with system calls", zapFile(f.Name()), zapError(err))
		ok = false
	}
	header, key, err := l.newHeader(sf.id)
	if err == nil {
		_, err = f.WriteAt(header, 0)
	}
	if err != nil {
		return errors.Join(err, unmapIf(ok, unmap))
	}
	sf.key, sf.write.written = key, int64(len(header))
	l.liveMaps.Store(ok && bytes.Equal(before, header[:headerBytes]))
	return unmapIf(ok, unmap)
}

func unmapIf(ok bool, unmap func() error) error {
	if !ok {
		return nil
	}
	return unmap()
}

// mapFile maps the first size bytes. If that fails, reads use system calls.
func (l *Log) mapFile(sf *segFile, size int64) {
	data, unmap, ok, err := sf.f.Map(size)
	if err != nil {
		l.opts.Logger.Warn("segment cannot be mapped, reading with system calls", zapFile(sf.name), zapError(err))
		return
	}
	if ok {
		sf.mapping.Store(&mapping{data: data, unmap: unmap})
	}
}

// mapActive maps a segment before it is appended to, if mappings show later writes.
func (l *Log) mapActive(sf *segFile, size int64) {
	if l.liveMaps.Load() {
		l.mapFile(sf, size)
	}
}

// flushTo writes the part of src's tail that is not yet written, up to file offset upTo.
func (l *Log) flushTo(src *source, upTo int64) error {
	sf := src.file
	sf.write.take()
	defer sf.write.give()
	from := sf.write.written
	if from >= upTo {
		return nil
	}
	tail := src.tail.bytes() // not withdrawn, because a part of it is unwritten
	if sf.key != nil {
		tail = l.app.encrypted // unwritten data is always in the newest tail
	}
	if _, err := sf.f.WriteAt(tail[from-src.tailOff:upTo-src.tailOff], from); err != nil {
		return err
	}
	vfs.StartWriteback(sf.f, from, upTo-from)
	sf.write.written = upTo
	return nil
}

// close unmaps and closes the file. It must not be in use.
func (sf *segFile) close() error {
	var err error
	if mp := sf.mapping.Load(); mp != nil {
		err = mp.unmap()
	}
	return errors.Join(err, sf.f.Close())
}
