package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/test/harness"
	"keelson/test/kubernetes"
)

// BenchmarkAutopilotRejoin measures how long a member that has lost 1 GB of data takes to be a voter again. The target
// is two minutes. It fails if a write through the other members fails meanwhile.
func BenchmarkAutopilotRejoin(b *testing.B) {
	const values, valueBytes = 10_000, 100_000
	f := newFleet(b, 3)
	f.create()
	cli := f.client(f.machines...)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, valueBytes)
	for i := range values {
		_, _ = random.Read(value) // it never fails
		f.await("the data is written", func() error {
			_, err := cli.Put(b.Context(), fmt.Sprint("large/", i), string(value))
			return err
		})
	}
	for b.Loop() {
		ids, ms := f.ids(), f.byRole()
		lost := ms[2]
		stopWriting := f.keepWriting(ms[:2]...)
		f.wipe(lost)
		f.start(lost)
		f.wantReplaced(ids, lost)
		stopWriting()
		f.retry("the data is counted", ms[2:], func(ctx context.Context, cli *clientv3.Client) error {
			resp, err := cli.Get(ctx, "large/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil && resp.Count != values {
				b.Errorf("the new member has %d values, want %d", resp.Count, values)
			}
			return err
		})
	}
}

// TestAutopilotKubernetes loses all disks under a running kube-apiserver. The peers must restore the backups by
// themselves, and the API server must continue without a restart.
func TestAutopilotKubernetes(t *testing.T) {
	skipUnlessLong(t)
	apiServer, err := exec.LookPath("kube-apiserver")
	if err != nil {
		kubernetes.Unavailable(t, "kube-apiserver is not in PATH; it is in conda-forge's package kubernetes-server")
	}
	const (
		recoverAfter = 3 * time.Minute
		// maxLoss is --backup-log-interval, and as much again for writing the backup on a busy machine.
		maxLoss    = 2 * 5 * time.Second
		configMaps = "/api/v1/namespaces/default/configmaps"
	)
	f := newFleet(t, 3, "--recover-after="+recoverAfter.String())
	f.useBackups()
	f.flags = append(f.flags, "--backup-log-interval=5s")
	f.create()
	f.backUp()
	servers := strings.Join(f.endpoints(f.machines), ",")
	plane, err := kubernetes.NewControlPlane(t.TempDir(), harness.FreeAddr(t), servers)
	f.must(err)
	server := harness.Start(t, harness.Command(t, apiServer, plane.APIServerFlags...))
	create := func(name string) {
		t.Helper()
		f.await("the ConfigMap "+name+" is created", func() error {
			_, err := plane.Request(http.MethodPost, configMaps, fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
			if err != nil && strings.Contains(err.Error(), "AlreadyExists") { // An earlier response was lost.
				return nil
			}
			return err
		})
	}
	nameOf := func(i int) string { return fmt.Sprint("before-", i) }
	var acknowledged []time.Time
	for len(acknowledged) == 0 || time.Since(acknowledged[0]) < 2*maxLoss+3*time.Second {
		create(nameOf(len(acknowledged)))
		acknowledged = append(acknowledged, time.Now())
		wait(t.Context(), fleetPoll)
	}

	lostAt := time.Now()
	f.wipe(f.machines...)
	f.start(f.machines...)
	f.wantNoCluster("a recovery begins by itself", f.machines...)
	wait(t.Context(), time.Until(lostAt.Add(recoverAfter-hesitation)))
	f.must(f.checkWaiting("a recovery begins by itself", f.machines...))
	f.awaitHealthy()
	t.Logf("the cluster is healthy %v after the loss", time.Since(lostAt).Round(time.Second))
	create("after")
	t.Logf("the API server writes again %v after the loss", time.Since(lostAt).Round(time.Second))

	var stored []byte
	f.await("the API server has reloaded its objects", func() (err error) {
		stored, err = plane.Request(http.MethodGet, configMaps, "")
		return err
	})
	has := func(list []byte, name string) bool { return strings.Contains(string(list), `"`+name+`"`) }
	kept := 0
	for has(stored, nameOf(kept)) {
		kept++
	}
	if kept < len(acknowledged) {
		loss := lostAt.Sub(acknowledged[kept])
		t.Logf("%d of %d writes are lost, from the last %v", len(acknowledged)-kept, len(acknowledged), loss)
		if loss > maxLoss {
			t.Errorf("the writes of the last %v are lost, want at most %v", loss, maxLoss)
		}
	}
	// With resourceVersion=0, the list comes from the API server's cache, which must forget the lost objects.
	f.await("the API server's cache is up to date", func() error {
		cached, err := plane.Request(http.MethodGet, configMaps+"?resourceVersion=0", "")
		if err == nil && (!has(cached, "after") || !has(cached, nameOf(kept-1)) || has(cached, nameOf(kept))) {
			return fmt.Errorf("got %s, want the first %d objects and the new one", cached, kept)
		}
		return err
	})
	if !server.Running() {
		t.Errorf("the API server has exited: %v", server.Cmd.ProcessState)
	}
}
