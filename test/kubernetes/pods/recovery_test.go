//go:build linux

package pods

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/telemetry/diagnosis"
	"keelson/test/kubernetes"
)

// recoverAfter is the shortest delay that members accept.
const recoverAfter = 3 * time.Minute

// awaitRecovery waits until the cluster has recovered by itself from a loss that began at the given time.
func (c *testCase) awaitRecovery(lost time.Time, before membership) {
	c.t.Helper()
	c.within(recoverAfter+kubernetes.Patience, "etcd-2 is ready again", func() error {
		if p := c.pod("etcd-2"); !p.ready() {
			return fmt.Errorf("the pod is %v", p)
		}
		return nil
	})
	if waited := time.Since(lost); waited < recoverAfter {
		c.t.Errorf("the cluster recovered after %v, want no sooner than %v", waited, recoverAfter)
	}
	if after := c.awaitCluster(3); after.cluster == before.cluster {
		c.t.Errorf("the recovered cluster has the old ID %x, want a new one", after.cluster)
	}
	c.eventually("etcdctl cluster status reports the recovery", func() error {
		// The exit code is ignored, because it also reports problems of the test machine, such as a slow disk.
		out, err := c.tryEtcdctl("etcd-0", "cluster", "status", "--write-out=json")
		var status diagnosis.Diagnosis
		if json.Unmarshal([]byte(out), &status) != nil || !status.Writable {
			return errors.Join(fmt.Errorf("the status is %q, want a writable cluster", out), err)
		}
		for _, m := range status.Members {
			r := base.GenerationReason(m.Report.GetGeneration().GetReason())
			if r != base.ReasonRecover && r != base.ReasonBackupRestore {
				return fmt.Errorf("the generation of %s began with %q", m.Name, r)
			}
		}
		return nil
	})
}

// checkAfterRecovery checks that all pods have the safe writes, and all writes since the recovery.
func (w *writer) checkAfterRecovery(safe []write) {
	w.c.t.Helper()
	recovered := len(w.acknowledged())
	w.awaitWrites(podNames(3)...)
	w.c.checkWrites(append(safe, w.acknowledged()[recovered:]...), podNames(3)...)
}

func TestDeleteAllClaimsWithBackup(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install("backup.url="+c.startBucket(), "backup.credentialsSecret=bucket", "backup.plaintext=true",
		"backup.logInterval=1s", "recoverAfter="+recoverAfter.String())
	c.endPermit()
	safe := w.acknowledged()
	c.awaitBackup(safe)
	lost := time.Now()
	c.deleteClaims(podNames(3)...)
	c.awaitRecovery(lost, before)
	w.checkAfterRecovery(safe)
}

func TestDeleteTwoClaimsWithRecovery(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install("recoverAfter=" + recoverAfter.String())
	// The survivor may lack the last writes, which the other two can commit without it.
	safe := w.acknowledged()
	c.checkWrites(safe, "etcd-1")
	lost := time.Now()
	c.deleteClaims("etcd-0", "etcd-2")
	c.awaitRecovery(lost, before)
	w.checkAfterRecovery(safe)
}

func TestDeleteAllClaimsWithoutBackup(t *testing.T) {
	c := newLongCase(t)
	c.install()
	c.endPermit()
	c.deleteClaims(podNames(3)...)
	c.checkWaiting("empty", podNames(3)...)
}

// TestDeleteTwoClaimsWithoutRecovery leaves the permit in force, because one volume with data must be enough to
// prevent an empty cluster.
func TestDeleteTwoClaimsWithoutRecovery(t *testing.T) {
	c := newLongCase(t)
	c.install()
	c.deleteClaims("etcd-0", "etcd-1")
	c.checkWaiting("empty", "etcd-0", "etcd-1")
}

// TestVolumesReturn starts two pods on empty volumes while the third cannot be reached. The pods must wait, so that
// nothing is lost when their volumes return.
func TestVolumesReturn(t *testing.T) {
	c := newLongCase(t)
	before, w := c.install()
	heal := c.isolate("etcd-2")
	saved := map[string]string{"etcd-0": c.hideVolume("etcd-0"), "etcd-1": c.hideVolume("etcd-1")}
	c.deletePods("etcd-0", "etcd-1")
	c.checkWaiting("etcd-2", "etcd-0", "etcd-1")

	for name, dir := range saved {
		c.restoreVolume(name, dir)
	}
	c.deletePods("etcd-0", "etcd-1")
	heal()
	c.checkMembers(before, c.awaitCluster(3))
	w.check(3)
}
