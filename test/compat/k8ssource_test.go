package compat

import (
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
)

// record is one entry of etcd's bucket "key".
type record struct {
	main, sub int64
	deleted   bool
	kv        *mvccpb.KeyValue
}

// k8sSource is the content of the snapshot.
type k8sSource struct {
	records []record // in revision order
	leases  []int64
}

func readSource(t *testing.T, path string) *k8sSource {
	t.Helper()
	db := openGzippedBolt(t, path)
	source := &k8sSource{}
	err := db.View(func(tx *bolt.Tx) error {
		err := tx.Bucket([]byte("key")).ForEach(func(k, v []byte) error {
			r := record{main: int64(binary.BigEndian.Uint64(k)), sub: int64(binary.BigEndian.Uint64(k[9:])),
				deleted: len(k) == 18, kv: &mvccpb.KeyValue{}}
			source.records = append(source.records, r)
			return proto.Unmarshal(v, r.kv)
		})
		if err != nil {
			return err
		}
		return tx.Bucket([]byte("lease")).ForEach(func(k, _ []byte) error {
			source.leases = append(source.leases, int64(binary.BigEndian.Uint64(k)))
			return nil
		})
	})
	must(t, err)
	return source
}

func openGzippedBolt(t *testing.T, path string) *bolt.DB {
	t.Helper()
	packed, err := os.Open(path)
	must(t, err)
	defer packed.Close()
	unpacked, err := gzip.NewReader(packed)
	must(t, err)
	plain := filepath.Join(t.TempDir(), "k8s.db")
	out, err := os.Create(plain)
	must(t, err)
	if _, err := io.Copy(out, unpacked); err != nil {
		t.Fatal(err)
	}
	must(t, out.Close())
	db, err := bolt.Open(plain, 0o400, &bolt.Options{ReadOnly: true})
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// scratch is the prefix of keys that fill revisions and sub-revisions without a record in the
// source. They are deleted before the source's compaction.
const scratch = "scratch/"

// plan returns the operations for each revision. The source's records come first, at their original
// sub-revisions. They are followed by puts that give other records the right creation revision and version.
//
//	revision   ... c ............. m-2  m-1   m
//	             create  (scratch)  v=2  v=3   the surviving record, version 4
func (s *k8sSource) plan(t *testing.T) [][]clientv3.Op {
	plan := make([][]clientv3.Op, k8sRevision+1)
	extra := make([][]clientv3.Op, k8sRevision+1)
	alive := map[string]bool{}
	for _, r := range s.records {
		key := string(r.kv.Key)
		for int64(len(plan[r.main])) < r.sub {
			plan[r.main] = append(plan[r.main], clientv3.OpPut(fmt.Sprintf("%s%d", scratch, len(plan[r.main])), ""))
		}
		if r.deleted {
			if !alive[key] {
				extra[r.main-1] = append(extra[r.main-1], clientv3.OpPut(key, "before its deletion"))
			}
			alive[key] = false
			plan[r.main] = append(plan[r.main], clientv3.OpDelete(key))
			continue
		}
		if !alive[key] && r.kv.Version > 1 {
			extra[r.kv.CreateRevision] = append(extra[r.kv.CreateRevision], clientv3.OpPut(key, "first"))
			for i := range r.kv.Version - 2 {
				at := r.main - 1 - i
				extra[at] = append(extra[at], clientv3.OpPut(key, "between"))
			}
		}
		alive[key] = true
		plan[r.main] = append(
			plan[r.main],
			clientv3.OpPut(key, string(r.kv.Value), clientv3.WithLease(clientv3.LeaseID(r.kv.Lease))),
		)
	}
	for revision := int64(2); revision <= k8sRevision; revision++ {
		if len(extra[revision]) > 0 && revision > k8sCompacted {
			t.Fatalf("revision %d is complete in the source and cannot be added to", revision)
		}
		plan[revision] = append(plan[revision], extra[revision]...)
		if revision == k8sCompacted-1 {
			plan[revision] = append(plan[revision], clientv3.OpDelete(scratch, clientv3.WithPrefix()))
		} else if len(plan[revision]) == 0 {
			plan[revision] = append(plan[revision], clientv3.OpPut(scratch+"0", ""))
		}
	}
	return plan
}

// replay runs the plan and compacts at the revision of the source's compaction.
func (s *k8sSource) replay(t *testing.T, client *clientv3.Client) {
	t.Helper()
	ctx := t.Context() // 31,000 requests, one at a time, take long on a busy machine
	leases := map[int64]bool{}
	grant := func(id int64) {
		if id == 0 || leases[id] {
			return
		}
		leases[id] = true
		request := &pb.LeaseGrantRequest{ID: id, TTL: 36000}
		if _, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseGrant(ctx, request); err != nil {
			t.Fatal(err)
		}
	}
	for _, id := range s.leases {
		grant(id)
	}
	for _, r := range s.records {
		grant(r.kv.Lease)
	}
	for revision, ops := range s.plan(t) {
		if len(ops) == 0 {
			continue
		}
		response, err := client.Txn(ctx).Then(ops...).Commit()
		if err != nil {
			t.Fatalf("writing revision %d: %v", revision, err)
		}
		if response.Header.Revision != int64(revision) {
			t.Fatalf("planned revision %d, but the server returned %d", revision, response.Header.Revision)
		}
	}
	if _, err := client.Compact(ctx, k8sCompacted, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
}

// at returns the source's keys at the given revision, in key order.
func (s *k8sSource) at(revision int64) []*mvccpb.KeyValue {
	live := map[string]*mvccpb.KeyValue{}
	for _, r := range s.records {
		switch {
		case r.main > revision:
		case r.deleted:
			delete(live, string(r.kv.Key))
		default:
			live[string(r.kv.Key)] = r.kv
		}
	}
	out := make([]*mvccpb.KeyValue, 0, len(live))
	for _, kv := range live {
		out = append(out, kv)
	}
	slices.SortFunc(out, func(a, b *mvccpb.KeyValue) int { return strings.Compare(string(a.Key), string(b.Key)) })
	return out
}
