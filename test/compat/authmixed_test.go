package compat

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// TestMixedAuth restores a mixed cluster from a snapshot with authentication enabled, and checks that a
// token from one member is valid on all of them. A user with limited permissions then sends
// transactions to every member, after which all members must have the same keys.
func TestMixedAuth(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source := startEtcd(t, serverOptions{dir: filepath.Join(dir, "source"), bcryptCost: 4})
	admin := newClient(t, source.clientURL)
	fillAuth(t, admin)
	ctx := testContext(t)
	permit := func(key, end string, typ authpb.Permission_Type) error {
		_, err := admin.RoleGrantPermission(ctx, "reader", key, end, clientv3.PermissionType(typ))
		return err
	}
	_, err := admin.UserGrantRole(ctx, "root", "root")
	err = errors.Join(
		err,
		permit("a", "c", authpb.Permission_READWRITE),
		permit("d", "", authpb.Permission_READWRITE),
		permit(
			"e",
			"h",
			authpb.Permission_READWRITE,
		),
		permit("i", "\x00", authpb.Permission_READ),
		permit("j", "l", authpb.Permission_WRITE),
	)
	must(t, err)
	path := filepath.Join(dir, "snapshot.db")
	save(t, source, path)
	source.kill()

	names := []string{"m0", "m1", "m2"}
	var peers, cluster []string
	for _, name := range names {
		peers = append(peers, freeURL(t))
		cluster = append(cluster, name+"="+peers[len(peers)-1])
	}
	for i, name := range names {
		cfg := snapshot.RestoreConfig{
			SnapshotPath:        path,
			Name:                name,
			OutputDataDir:       filepath.Join(dir, name),
			PeerURLs:            []string{peers[i]},
			InitialCluster:      strings.Join(cluster, ","),
			InitialClusterToken: "mixed",
		}
		if i == 0 {
			mustUtl(t, append([]string{"snapshot", "restore", path, "--data-dir", cfg.OutputDataDir}, restoreFlags(cfg)...)...)
		} else if err := snapshot.NewV3(zap.NewNop()).Restore(cfg); err != nil {
			t.Fatal(err)
		}
	}
	members := startTogether(t, []string{keelsonKind(), "etcd", "etcd"}, func(i int) serverOptions {
		return serverOptions{dir: filepath.Join(dir, names[i]), name: names[i], peerURL: peers[i], bcryptCost: 4}
	})
	clients := make([]*clientv3.Client, len(members))
	for i, m := range members {
		clients[i] = newClient(t, m.clientURL)
	}
	eventually(ctx, t, func() error { _, err := clients[0].AuthEnable(ctx); return err })

	var joe context.Context
	for i, at := range clients {
		login, err := at.Authenticate(ctx, "joe", "other")
		if err != nil {
			t.Fatalf("login at %s: %v", members[i].kind, err)
		}
		joe = metadata.AppendToOutgoingContext(ctx, "token", login.Token)
		for k, other := range clients {
			if _, err := pb.NewKVClient(other.ActiveConnection()).Put(joe, &pb.PutRequest{Key: []byte("a")}); err != nil {
				t.Errorf("a login at %s (%s) used at %s (%s): %v", names[i], members[i].kind, names[k], members[k].kind, err)
			}
			_, err := pb.NewKVClient(other.ActiveConnection()).Put(joe, &pb.PutRequest{Key: []byte("c")})
			if !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
				t.Errorf("%s: joe writes a key without permission: %v", names[k], err)
			}
		}
	}

	g := &gen{Rand: rand.New(rand.NewPCG(firstSeed(t), 0)), r: &run{current: 1, compacted: -1}}
	let, rejected := 0, 0
	for range 1500 {
		// Some ranges end before they begin.
		q := &pb.TxnRequest{Success: []*pb.RequestOp{
			{
				Request: &pb.RequestOp_RequestPut{
					RequestPut: &pb.PutRequest{Key: []byte(pick(g, "a", "d", "e", "f", "j")), Value: g.value()},
				},
			},
			{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: g.realKey(), RangeEnd: g.rangeEnd()}}},
		}}
		body, err := proto.Marshal(q)
		must(t, err)
		if _, err = call(joe, clients[g.IntN(len(clients))].ActiveConnection(), rpcTxn.path, body); err == nil {
			let++
		} else {
			rejected++
		}
	}
	t.Logf("%d transactions were permitted, %d refused", let, rejected)
	if let < 100 || rejected < 100 {
		t.Error("there were too few of one kind")
	}
	login, err := clients[0].Authenticate(ctx, "root", "secret")
	must(t, err)
	root := metadata.AppendToOutgoingContext(ctx, "token", login.Token)
	if _, err := pb.NewAuthClient(clients[0].ActiveConnection()).AuthDisable(root, &pb.AuthDisableRequest{}); err != nil {
		t.Fatal(err)
	}
	write(t, members[0], 1)
	sameHashes(t, members)
}
