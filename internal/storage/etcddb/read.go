package etcddb

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
)

// File is an open database file.
type File struct {
	// Content holds everything except the records in memory. Its Records function reads the file from
	// the start on each call; the bytes are valid until yield returns.
	Content
	f vfs.File
}

// Close closes the file.
func (r *File) Close() error { return r.f.Close() }

// maxSmallBytes bounds the entries in memory. A million leases take 60 MB.
const maxSmallBytes = 1 << 30

// Read opens the database file of an etcd member, or one written by Plan. A digest at its end
// is ignored. If the file is damaged, either Read or Records returns an error that wraps ErrFormat.
func Read(fsys vfs.FS, name string) (*File, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, fmt.Errorf("read database file: %w", err)
	}
	r := &File{f: f}
	if err := r.load(); err != nil {
		return nil, fmt.Errorf("read database file %s: %w", name, errors.Join(err, f.Close()))
	}
	return r, nil
}

func (r *File) load() error {
	size, err := databaseBytes(r.f)
	if err != nil {
		return err
	}
	b, err := openBolt(r.f, size)
	if err != nil {
		return err
	}
	r.CompactRev = -1
	small := smallReader{c: &r.Content}
	var keys []byte // value of the bucket "key"
	err = b.tree(b.root, func(e entry) (bool, error) {
		if e.flags&bucketFlag == 0 {
			return false, broken("%q is no bucket", clip(e.key))
		}
		name := string(e.key)
		if name == KeyBucket {
			if len(e.value) > maxPageBytes {
				return false, broken("bucket %q of %d bytes", name, len(e.value))
			}
			keys = slices.Clone(e.value)
			return true, nil
		}
		read, ok := small.reader(name)
		if !ok {
			return true, nil // a bucket of an unknown version of etcd
		}
		return true, b.bucket(e.value, func(e entry) (bool, error) {
			small.bytes += len(e.key) + len(e.value)
			if small.bytes > maxSmallBytes {
				return false, broken("more than %d bytes outside the key bucket", maxSmallBytes)
			}
			if err := read(e.key, e.value); err != nil {
				return false, broken("bucket %s, key %q: %v", name, clip(e.key), err)
			}
			return true, nil
		})
	})
	if err != nil {
		return err
	}
	if keys == nil {
		return broken("it has no bucket \"key\"")
	}
	r.Records = func(yield func(base.Revision, bool, []byte) bool) error { return readRecords(b, keys, yield) }
	return nil
}

// maxPageBytes bounds a bucket that is stored in its parent page.
const maxPageBytes = 1 << 16

// readRecords yields the entries of the bucket "key".
func readRecords(b *boltFile, bucket []byte, yield func(base.Revision, bool, []byte) bool) error {
	return b.bucket(bucket, func(e entry) (bool, error) {
		rev, tombstone, err := ParseRevision(e.key)
		if err != nil {
			return false, broken("%v", err)
		}
		return yield(rev, tombstone, e.value), nil
	})
}

// ParseRevision decodes the key of a record, the inverse of base.AppendRevision.
func ParseRevision(b []byte) (rev base.Revision, tombstone bool, err error) {
	bad := len(b) != base.RevisionBytes && len(b) != base.TombstoneBytes || b[8] != '_'
	tombstone = len(b) == base.TombstoneBytes
	if !bad && tombstone {
		bad = b[base.RevisionBytes] != 't'
	}
	if !bad {
		rev = base.Revision{Main: int64(binary.BigEndian.Uint64(b)), Sub: int64(binary.BigEndian.Uint64(b[9:]))}
	}
	if bad || rev.Main < 0 || rev.Sub < 0 {
		return rev, false, fmt.Errorf("%x is no revision", clip(b))
	}
	return rev, tombstone, nil
}

// smallReader decodes everything but the records into a Content.
type smallReader struct {
	c     *Content
	bytes int
}

// reader returns the decoder for the entries of a bucket; ok is false if the bucket is unknown.
func (s *smallReader) reader(bucket string) (func(key, value []byte) error, bool) {
	switch bucket {
	case "meta":
		return s.meta, true
	case "cluster":
		return s.cluster, true
	case "members":
		return s.member, true
	case "members_removed":
		return s.removed, true
	case "lease":
		return s.lease, true
	case "alarm":
		return s.alarm, true
	}
	if slices.Contains(AuthBuckets(), bucket) {
		return func(key, value []byte) error {
			s.c.Auth = append(s.c.Auth, AuthEntry{bucket, slices.Clone(key), slices.Clone(value)})
			return nil
		}, true
	}
	return nil, false
}

func (s *smallReader) meta(key, value []byte) error {
	switch string(key) {
	case "consistent_index", "term":
		if len(value) != 8 {
			return fmt.Errorf("%d bytes", len(value))
		}
		v := binary.BigEndian.Uint64(value)
		if string(key) == "term" {
			s.c.AppliedTerm = base.Term(v)
		} else {
			s.c.Applied = base.Index(v)
		}
	case "confState":
		s.c.ConfState = slices.Clone(value)
	case "storageVersion":
		s.c.StorageVersion = string(value)
	case "scheduledCompactRev", "finishedCompactRev":
		rev, tombstone, err := ParseRevision(value)
		if err != nil || tombstone {
			return errors.Join(errors.New("no revision"), err)
		}
		if string(key) == "scheduledCompactRev" {
			s.c.ScheduledRev = rev.Main
		} else {
			s.c.CompactRev = rev.Main
		}
	}
	return nil
}

func (s *smallReader) cluster(key, value []byte) error {
	switch string(key) {
	case "clusterVersion":
		s.c.ClusterVersion = string(value)
	case "downgrade":
		if !json.Valid(value) {
			return errors.New("no JSON")
		}
		s.c.Downgrade = slices.Clone(value)
	}
	return nil
}

// memberID decodes the key of a member: its ID in hexadecimal.
func memberID(key []byte) (base.MemberID, error) {
	id, err := strconv.ParseUint(string(key), 16, 64)
	if err != nil || strings.HasPrefix(string(key), "+") {
		return 0, fmt.Errorf("no member ID: %w", err)
	}
	return base.MemberID(id), nil
}

func (s *smallReader) member(key, value []byte) error {
	id, err := memberID(key)
	if err != nil {
		return err
	}
	if !json.Valid(value) {
		return errors.New("no JSON")
	}
	s.c.Members = append(s.c.Members, Member{ID: id, JSON: slices.Clone(value)})
	return nil
}

func (s *smallReader) removed(key, _ []byte) error {
	id, err := memberID(key)
	s.c.Removed = append(s.c.Removed, id)
	return err
}

// lease decodes leasepb.Lease.
func (s *smallReader) lease(key, value []byte) error {
	if len(key) != 8 {
		return fmt.Errorf("a key of %d bytes", len(key))
	}
	l := Lease{ID: base.LeaseID(binary.BigEndian.Uint64(key))}
	id := int64(0)
	err := wire.EachField(value, func(num int, v uint64, _ []byte) {
		switch num {
		case 1:
			id = int64(v)
		case 2:
			l.TTL = int64(v)
		case 3:
			l.Remaining = int64(v)
		}
	})
	if err != nil {
		return err
	}
	if id != int64(l.ID) {
		return fmt.Errorf("it is lease %x", id)
	}
	s.c.Leases = append(s.c.Leases, l)
	return nil
}

// alarm decodes a key, which is an etcdserverpb.AlarmMember.
func (s *smallReader) alarm(key, _ []byte) error {
	var a pb.AlarmMember
	if err := proto.Unmarshal(key, &a); err != nil {
		return err
	}
	s.c.Alarms = append(s.c.Alarms, Alarm{Member: base.MemberID(a.MemberID), Kind: int32(a.Alarm)})
	return nil
}
