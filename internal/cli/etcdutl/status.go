package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/maphash"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/base/wire"
	"keelson/internal/storage/etcddb"
)

// status is the result of `snapshot status`. The JSON field names and their order match etcd's.
type status struct {
	Hash      uint32 `json:"hash"`
	Revision  int64  `json:"revision"`
	TotalKey  int    `json:"totalKey"`
	TotalSize int64  `json:"totalSize"`
	Version   string `json:"version"`
}

func (s status) table() (header, row []string) {
	return []string{"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"}, []string{
		fmt.Sprintf("%x", s.Hash),
		fmt.Sprint(s.Revision),
		fmt.Sprint(s.TotalKey),
		humanize.Bytes(uint64(s.TotalSize)),
		s.Version,
	}
}

func (s status) fields() []field {
	return []field{
		{"Hash", s.Hash},
		{"Revision", s.Revision},
		{"Keys", s.TotalKey},
		{"Size", s.TotalSize},
		{"Version", s.Version},
	}
}

func statusCommand(u *utl) *cobra.Command {
	return &cobra.Command{
		Use:   "status <filename>",
		Short: "Prints the hash, revision, key count and size of a snapshot",
		RunE: u.body(func(ctx context.Context, args []string) error {
			if len(args) != 1 {
				return failf(exitArguments, "snapshot status requires exactly one argument")
			}
			info, err := u.FS.Stat(args[0])
			if err != nil {
				return err
			}
			show, err := u.printer()
			if err != nil {
				return err
			}
			if info.IsDir {
				return errors.New("invalid database")
			}
			s, err := u.status(ctx, args[0])
			if err != nil {
				return err
			}
			return show(s)
		}),
	}
}

// status reads a database and verifies its structure and digest. It takes no lock, so it can read the file of
// a running member as long as the file does not change. It shows no progress bar, because on a pseudo-terminal
// the bar would end up on the same line as the result.
func (u *utl) status(ctx context.Context, name string) (s status, err error) {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	live := newKeySet()
	bucket := ""
	s.TotalSize, err = etcddb.Scan(u.FS, name, func(b string) error {
		bucket = b
		sum.Write([]byte(b))
		return nil
	}, func(key, value []byte) error {
		sum.Write(key)
		sum.Write(value)
		switch bucket {
		case etcddb.KeyBucket:
			rev, tombstone, err := etcddb.ParseRevision(key)
			if err != nil {
				return fmt.Errorf("cannot parse revision key: %q err: %w", key, err)
			}
			s.Revision = rev.Main
			var kv wire.KeyValueView
			if err := kv.UnmarshalWire(value); err != nil {
				return fmt.Errorf("cannot unmarshal value, key: %q err: %w", key, err)
			}
			live.set(kv.Key, !tombstone)
		case "meta":
			if string(key) == "storageVersion" {
				s.Version = string(value)
			}
		}
		return nil
	})
	s.Hash, s.TotalKey = sum.Sum32(), live.len()
	if err == nil {
		err = u.checkWhole(ctx, name)
	}
	switch {
	case errors.Is(err, etcddb.ErrNoDatabase):
		return s, errors.New("invalid database")
	case errors.Is(err, etcddb.ErrFormat):
		return s, fmt.Errorf("snapshot file integrity check failed. 1 errors found.\n%w", err)
	}
	return s, err
}

// sizeOf returns the size of a file for the progress bar, or 0 if it is unknown.
func (u *utl) sizeOf(name string) int64 {
	info, err := u.FS.Stat(name)
	if err != nil {
		return 0
	}
	return info.Size
}

// keySet is a set of keys that stores only a 16-byte hash of each.
type keySet struct {
	seed [2]maphash.Seed
	keys map[keyHash]struct{}
}

// keyHash identifies a key. Two keys collide with a probability of 2^-128, and the random seed prevents
// deliberate collisions.
type keyHash [2]uint64

func newKeySet() *keySet {
	return &keySet{seed: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, keys: map[keyHash]struct{}{}}
}

func (s *keySet) hash(key []byte) keyHash {
	return keyHash{maphash.Bytes(s.seed[0], key), maphash.Bytes(s.seed[1], key)}
}

func (s *keySet) set(key []byte, in bool) {
	if in {
		s.keys[s.hash(key)] = struct{}{}
	} else {
		delete(s.keys, s.hash(key))
	}
}

func (s *keySet) len() int { return len(s.keys) }
