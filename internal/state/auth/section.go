package auth

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/decode"
	"keelson/internal/base/wire"
)

// The checkpoint section holds the entries of etcd's auth buckets, so a snapshot can be converted
// without decoding them. Entries are sorted by bucket and key, and each is encoded as:
//
//	+--------+---------+-----+-----------+-------+
//	| bucket | key len | key | value len | value |    lengths are varints
//	| 1 byte |         |     |           |       |    bucket: 0 auth, 1 users, 2 roles
//	+--------+---------+-----+-----------+-------+

// Entry is one entry of a bucket.
type Entry struct {
	Bucket     string
	Key, Value []byte
}

// Keys in the "auth" bucket. The value of keyEnabled is one byte, 1 if enabled; the value of
// keyRevision is a big-endian uint64.
const (
	keyEnabled  = "authEnabled"
	keyRevision = "authRevision"
)

// Buckets returns the bucket names, indexed by their number in the section.
func Buckets() []string { return []string{bucketState, bucketUsers, bucketRoles} }

const (
	bucketState = "auth"
	bucketUsers = "authUsers"
	bucketRoles = "authRoles"
)

// AppendEntry appends an entry to a section.
func AppendEntry(dst []byte, e Entry) ([]byte, error) {
	if !slices.Contains(Buckets(), e.Bucket) {
		return nil, fmt.Errorf("%q is not an auth bucket", e.Bucket)
	}
	return appendEntry(dst, e), nil
}

// appendEntry is like AppendEntry, for an entry whose bucket is known to be valid.
func appendEntry(dst []byte, e Entry) []byte {
	dst = append(dst, byte(slices.Index(Buckets(), e.Bucket)))
	for _, part := range [][]byte{e.Key, e.Value} {
		dst = binary.AppendUvarint(dst, uint64(len(part)))
		dst = append(dst, part...)
	}
	return dst
}

var errSection = errors.New("auth section is malformed")

// Entries decodes a section. The returned entries alias the section's memory.
func Entries(section []byte) (entries []Entry, err error) {
	names := Buckets()
	c := decode.Cursor{B: section}
	for len(c.B) > 0 {
		bucket := int(c.Byte())
		e := Entry{Key: c.Bytes(c.Number()), Value: c.Bytes(c.Number())}
		if c.Bad || bucket >= len(names) {
			return nil, errSection
		}
		e.Bucket = names[bucket]
		entries = append(entries, e)
	}
	return entries, nil
}

// AppendTo appends the checkpoint section of the store. The store can be large, so dst grows only once, and only
// one entry at a time is encoded outside of it.
func (s *Store) AppendTo(dst []byte) ([]byte, error) {
	v := s.View()
	dst = slices.Grow(dst, v.maxSectionBytes())
	if v.enabled { // etcd has no such entry until authentication is first enabled
		dst = appendEntry(dst, Entry{bucketState, []byte(keyEnabled), []byte{1}})
	}
	dst = appendEntry(dst, Entry{bucketState, []byte(keyRevision), binary.BigEndian.AppendUint64(nil, v.revision)})
	var value []byte
	var err error
	for _, name := range v.Users() {
		u := v.users[name].User
		if value, err = marshalUser(u); err != nil {
			return nil, err
		}
		dst = appendEntry(dst, Entry{bucketUsers, u.Name, value})
	}
	for _, name := range v.Roles() {
		r := v.roles[name]
		if value, err = (proto.MarshalOptions{Deterministic: true}).MarshalAppend(value[:0], r); err != nil {
			return nil, err
		}
		dst = appendEntry(dst, Entry{bucketRoles, r.Name, value})
	}
	return dst, nil
}

// maxSectionBytes returns an upper bound on the length of the checkpoint section.
func (v *View) maxSectionBytes() int {
	const framing = 1 + 2*binary.MaxVarintLen32 // the bucket and two lengths
	size := 2*framing + len(keyEnabled) + 1 + len(keyRevision) + 8
	for name, u := range v.users {
		size += framing + len(name) + proto.Size(u.User)
	}
	for name, r := range v.roles {
		size += framing + len(name) + proto.Size(r)
	}
	return size
}

// marshalUser encodes a user. It writes the roles by hand because etcd 3.5 and 3.6 accept names
// that are not valid UTF-8, which proto.Marshal rejects.
func marshalUser(u *authpb.User) ([]byte, error) {
	const rolesField = 3
	b, err := proto.Marshal(&authpb.User{Name: u.Name, Password: u.Password})
	if err != nil {
		return nil, err
	}
	for _, role := range u.Roles {
		b = protowire.AppendString(protowire.AppendTag(b, rolesField, protowire.BytesType), role)
	}
	return proto.MarshalOptions{}.MarshalAppend(b, &authpb.User{Options: u.Options})
}

// Restore replaces the contents of the store with the given section. An empty section represents a store
// that has never been used.
func (s *Store) Restore(section []byte) error {
	entries, err := Entries(section)
	if err != nil {
		return err
	}
	next := *NewStore().View()
	var users []*authpb.User
	for _, e := range entries {
		switch {
		case e.Bucket == bucketUsers:
			u := &authpb.User{}
			err = wire.UnmarshalLenient(e.Value, u)
			users = append(users, u)
		case e.Bucket == bucketRoles:
			r := &authpb.Role{}
			err = wire.UnmarshalLenient(e.Value, r)
			next.roles[string(r.Name)] = r
		case string(e.Key) == keyEnabled:
			next.enabled = len(e.Value) == 1 && e.Value[0] == 1
		case string(e.Key) == keyRevision && len(e.Value) == 8:
			next.revision = max(binary.BigEndian.Uint64(e.Value), 1)
		}
		if err != nil {
			return fmt.Errorf("auth section: %s %q: %w", e.Bucket, e.Key, err)
		}
	}
	next.putUsers(users...)
	s.view.Store(&next)
	return nil
}
