package compat

import (
	"errors"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestKnownDifferences checks Keelson's behavior in rows of docs/reference/compat.md that TestDifferential
// avoids.
func TestKnownDifferences(t *testing.T) {
	if keelsonKind() != "keelson" {
		return // etcd is compared with itself
	}
	member := startKeelson(t, serverOptions{dir: filepath.Join(t.TempDir(), "m"), noSync: true})
	client := newClient(t, member.clientURL)
	ctx := testContext(t)
	conn := client.ActiveConnection()

	t.Run("H2", func(t *testing.T) {
		first, err := client.Put(ctx, "k", "v")
		must(t, err)
		if _, err := client.Compact(ctx, 0, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
		hash, err := pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{})
		if err != nil || hash.HashRevision != first.Header.Revision {
			t.Errorf("%v, %v; want the hash of revision %d", hash, err, first.Header.Revision)
		}
	})
	t.Run("T1", func(t *testing.T) {
		poison := clientv3.OpPut("k", "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())
		if _, err := client.Txn(ctx).Then(clientv3.OpDelete("a", clientv3.WithFromKey()), poison).Commit(); err != nil {
			t.Fatal(err)
		}
		response, err := client.Get(ctx, "k")
		if err != nil || len(response.Kvs) != 1 || len(response.Kvs[0].Value) != 0 || response.Kvs[0].Version != 1 {
			t.Errorf("%v, %v; want a new key without a value", response, err)
		}
	})
	t.Run("C7", func(t *testing.T) {
		list, err := client.MemberList(ctx)
		must(t, err)
		for _, urls := range [][]string{nil, {"not a URL"}, {"http://127.0.0.1:1", ""}} {
			// clientv3 would check the URLs itself.
			request := &pb.MemberUpdateRequest{ID: list.Members[0].ID, PeerURLs: urls}
			_, err := pb.NewClusterClient(conn).MemberUpdate(ctx, request)
			if !errors.Is(rpctypes.Error(err), rpctypes.ErrMemberBadURLs) {
				t.Errorf("MemberUpdate(%q) = %v, want ErrMemberBadURLs", urls, err)
			}
		}
	})
}

// TestPoison checks etcd's behavior in row T1: a request crashes the member, and crashes it again on
// every restart, because the entry is in the log.
func TestPoison(t *testing.T) {
	opts := serverOptions{dir: filepath.Join(t.TempDir(), "etcd")}
	member := startEtcd(t, opts)
	client := newClient(t, member.clientURL)
	ctx := testContext(t)
	if _, err := client.Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	poison := &pb.TxnRequest{Success: []*pb.RequestOp{
		{
			Request: &pb.RequestOp_RequestDeleteRange{
				RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte{0}},
			},
		},
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), IgnoreValue: true}}},
	}}
	if _, err := pb.NewKVClient(client.ActiveConnection()).Txn(ctx, poison); err == nil {
		t.Fatal("etcd accepted the request; row T1 of docs/reference/compat.md is out of date")
	}
	<-member.done
	opts.clientURL, opts.peerURL = member.clientURL, member.peerURL
	if again, err := launch(t, "etcd", opts); err == nil && again.lastWords() == "" {
		t.Error("etcd starts again; row T1 of docs/reference/compat.md is out of date")
	}
}
