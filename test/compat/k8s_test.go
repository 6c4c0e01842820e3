package compat

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// Properties of the data, as reported by etcd.
const (
	k8sRevision   = 31662
	k8sCompacted  = 31618
	k8sHashKV     = 2442921583
	k8sKeys       = 5907
	k8sRegistry   = 5906
	k8sConfigMaps = 5447
	k8sSecrets    = 199
	k8sRoles      = 69
	k8sNamespaces = 38
	k8sLeases     = 32
	k8sPods       = 9
)

// TestKubernetesData writes the state of a real control plane to Keelson through the API. Every
// record gets the same revision, sub-revision, creation revision and version as in the source, so
// the hash of all data must equal etcd's.
func TestKubernetesData(t *testing.T) {
	t.Parallel()
	source := readSource(t, k8sSnapshot)
	member := startKeelson(t, serverOptions{dir: filepath.Join(t.TempDir(), "k8s"), noSync: true})
	client := newClient(t, member.clientURL)
	source.replay(t, client)

	t.Run("list", func(t *testing.T) { source.checkLists(t, client) })
	t.Run("counts", func(t *testing.T) { checkCounts(t, client) })
	t.Run("old revisions", func(t *testing.T) { source.checkOldRevisions(t, client) })
	t.Run("watch", func(t *testing.T) { source.checkWatches(t, client) })
	t.Run("hash", func(t *testing.T) { checkHash(t, client) })
}

// The fixtures of a real Kubernetes control plane. Package k8sdata describes them.
const (
	k8sSnapshot  = "../../internal/testing/k8sdata/testdata/snapshot.db.gz"
	k8sRaftFiles = "../../internal/testing/k8sdata/testdata/raft.tar.gz"
)

func sameKVs(t *testing.T, what string, got, want []*mvccpb.KeyValue) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%s: %d keys, the source has %d", what, len(got), len(want))
	}
	for i := range got {
		if !proto.Equal(got[i], want[i]) {
			t.Fatalf(
				"%s: key %d is\n  %s\nin the source\n  %s",
				what,
				i,
				short(messageText(got[i])),
				short(messageText(want[i])),
			)
		}
	}
}

// checkLists lists all keys at once, and in pages like kube-apiserver.
func (s *k8sSource) checkLists(t *testing.T, client *clientv3.Client) {
	ctx := testContext(t)
	want := s.at(k8sRevision)
	all, err := client.Get(ctx, "\x00", clientv3.WithFromKey())
	must(t, err)
	if all.Header.Revision != k8sRevision || all.Count != k8sKeys {
		t.Fatalf("got revision %d and %d keys, want %d and %d", all.Header.Revision, all.Count, k8sRevision, k8sKeys)
	}
	sameKVs(t, "list", all.Kvs, want)

	const prefix, page = "/registry/", 500
	end := clientv3.GetPrefixRangeEnd(prefix)
	var paged []*mvccpb.KeyValue
	for key, more := prefix, true; more; {
		response, err := client.Get(ctx, key,
			clientv3.WithRange(end), clientv3.WithLimit(page), clientv3.WithRev(k8sRevision))
		must(t, err)
		if response.Count != int64(k8sRegistry-len(paged)) {
			t.Fatalf("wrong count of remaining keys: got %d after reading %d keys", response.Count, len(paged))
		}
		paged, more = append(paged, response.Kvs...), response.More
		key = string(response.Kvs[len(response.Kvs)-1].Key) + "\x00"
	}
	sameKVs(t, "pages", paged, slices.DeleteFunc(slices.Clone(want), func(kv *mvccpb.KeyValue) bool {
		return !strings.HasPrefix(string(kv.Key), prefix)
	}))
}

func checkCounts(t *testing.T, client *clientv3.Client) {
	ctx := testContext(t)
	for prefix, want := range map[string]int64{
		"/registry/":              k8sRegistry,
		"/registry/configmaps/":   k8sConfigMaps,
		"/registry/secrets/":      k8sSecrets,
		"/registry/clusterroles/": k8sRoles,
		"/registry/namespaces/":   k8sNamespaces,
		"/registry/leases/":       k8sLeases,
		"/registry/pods/":         k8sPods,
		"/registry/none/":         0,
	} {
		response, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		must(t, err)
		if response.Count != want {
			t.Errorf("%d keys under %s, want %d", response.Count, prefix, want)
		}
	}
}

func (s *k8sSource) checkOldRevisions(t *testing.T, client *clientv3.Client) {
	ctx := testContext(t)
	for revision := int64(k8sCompacted); revision <= k8sRevision; revision += 4 {
		response, err := client.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(revision))
		must(t, err)
		sameKVs(t, fmt.Sprintf("at revision %d", revision), response.Kvs, s.at(revision))
	}
	_, err := client.Get(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(k8sCompacted-1))
	if err == nil || !strings.Contains(err.Error(), "required revision has been compacted") {
		t.Errorf("read below the compaction: %v", err)
	}
}

// checkWatches compares the events since the compaction with the source.
func (s *k8sSource) checkWatches(t *testing.T, client *clientv3.Client) {
	for _, start := range []int64{k8sCompacted, k8sCompacted + 1, k8sRevision - 10, k8sRevision} {
		var want []record
		for _, r := range s.records {
			if r.main >= start {
				want = append(want, r)
			}
		}
		ctx, cancel := context.WithTimeout(testContext(t), callLimit)
		events := client.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(start), clientv3.WithPrevKV())
		for seen := 0; seen < len(want); {
			response, ok := <-events
			if !ok || response.Err() != nil {
				t.Fatalf("watch from %d ended after %d of %d events: %v", start, seen, len(want), response.Err())
			}
			for _, event := range response.Events {
				checkEvent(t, s, event, want[seen])
				seen++
			}
		}
		cancel()
	}
	ctx, cancel := context.WithTimeout(testContext(t), callLimit)
	defer cancel()
	response := <-client.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(k8sCompacted-1))
	if response.CompactRevision != k8sCompacted {
		t.Errorf("watch below the compacted revision = %+v, want CompactRevision %d", response, k8sCompacted)
	}
}

func checkEvent(t *testing.T, s *k8sSource, event *clientv3.Event, want record) {
	t.Helper()
	expected := want.kv
	if want.deleted {
		expected = &mvccpb.KeyValue{Key: want.kv.Key, ModRevision: want.main}
	}
	if (event.Type == mvccpb.Event_DELETE) != want.deleted || !proto.Equal(event.Kv, expected) {
		t.Fatalf("event %s %s, want %s", event.Type, short(messageText(event.Kv)), short(messageText(expected)))
	}
	if want.main <= k8sCompacted {
		return // the previous value is compacted
	}
	var before *mvccpb.KeyValue
	for _, r := range s.records {
		if r.main < want.main && string(r.kv.Key) == string(want.kv.Key) {
			before = r.kv
			if r.deleted {
				before = nil
			}
		}
	}
	if (before == nil) != (event.PrevKv == nil) || before != nil && !proto.Equal(before, event.PrevKv) {
		t.Fatalf(
			"previous value of %s at %d is %v, want %v",
			want.kv.Key,
			want.main,
			short(messageText(event.PrevKv)),
			short(messageText(before)),
		)
	}
}

func checkHash(t *testing.T, client *clientv3.Client) {
	response, err := pb.NewMaintenanceClient(
		client.ActiveConnection(),
	).HashKV(
		testContext(t),
		&pb.HashKVRequest{Revision: k8sRevision},
	)
	must(t, err)
	if response.Hash != k8sHashKV || response.CompactRevision != k8sCompacted {
		t.Errorf(
			"hash %d under compaction %d, etcd says %d and %d",
			response.Hash,
			response.CompactRevision,
			k8sHashKV,
			k8sCompacted,
		)
	}
}

func newClient(t testing.TB, url string) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{url}, DialTimeout: startLimit, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// testContext returns a context whose timeout is shorter than the test binary's.
func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeoutCause(context.Background(), 4*time.Minute, errors.New("the test takes too long"))
	t.Cleanup(cancel)
	return ctx
}
