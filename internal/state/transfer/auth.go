package transfer

import (
	"keelson/internal/state/auth"
	"keelson/internal/storage/etcddb"
)

// encodeAuth converts the entries of etcd's auth buckets to the auth section of a checkpoint.
func encodeAuth(entries []etcddb.AuthEntry) (section []byte, err error) {
	for _, e := range entries {
		if section, err = auth.AppendEntry(section, auth.Entry(e)); err != nil {
			return nil, err
		}
	}
	return section, nil
}

// decodeAuth is the inverse of encodeAuth. The entries alias the section.
func decodeAuth(section []byte) (entries []etcddb.AuthEntry, err error) {
	all, err := auth.Entries(section)
	for _, e := range all {
		entries = append(entries, etcddb.AuthEntry(e))
	}
	return entries, err
}
