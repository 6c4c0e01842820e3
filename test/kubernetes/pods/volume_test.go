//go:build linux

package pods

import (
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
)

const volumesDir = workDir + "/volumes"

type claim struct {
	object
	Spec struct{ StorageClassName, VolumeName string }
}

func (c claim) volumeName() string { return "pv-" + c.Metadata.UID }
func (c claim) dir() string        { return filepath.Join(volumesDir, c.Metadata.Namespace, c.volumeName()) }

// provision creates a hostPath volume for a new claim. The volume can be used only while the node has no label with
// the volume's name; see [testCase.strandVolume].
func (n *node) provision(c claim) {
	if _, err := os.Stat(c.dir()); err == nil || c.Spec.VolumeName != "" {
		return
	}
	err := makeVolumeDir(c.dir())
	if err == nil {
		_, err = n.Request(http.MethodPost, "/api/v1/persistentvolumes", fmt.Sprintf(`{"metadata": {"name": %[1]q},
			"spec": {"capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "storageClassName": %[2]q,
				"hostPath": {"path": %[3]q}, "claimRef": {"namespace": %[4]q, "name": %[5]q, "uid": %[6]q},
				"nodeAffinity": {"required": {"nodeSelectorTerms": [
					{"matchExpressions": [{"key": %[1]q, "operator": "DoesNotExist"}]}]}}}}`,
			c.volumeName(), c.Spec.StorageClassName, c.dir(), c.Metadata.Namespace, c.Metadata.Name, c.Metadata.UID))
	}
	if err != nil {
		log.Printf("provisioning a volume for %s/%s: %v", c.Metadata.Namespace, c.Metadata.Name, err)
	}
}

// makeVolumeDir creates a directory that any user can write, because fsGroup does not apply to hostPath volumes.
func makeVolumeDir(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o777), os.Chmod(dir, 0o777))
}

// claim returns the claim of a pod, which need not exist itself.
func (c *testCase) claim(pod string) claim {
	c.t.Helper()
	found, ok := c.node.claims.current(c.namespace)["data-"+pod]
	if !ok {
		c.t.Fatalf("pod %s has no claim", pod)
	}
	return found
}

// deleteClaims deletes the claims of pods, and then the pods, which would otherwise keep their claims in use. It
// returns when the old claims are gone.
func (c *testCase) deleteClaims(pods ...string) {
	c.t.Helper()
	var old []claim
	for _, pod := range pods {
		old = append(old, c.claim(pod))
		c.request(http.MethodDelete, c.path("persistentvolumeclaims/data-"+pod), "")
	}
	c.deletePods(pods...)
	c.eventually("the claims are gone", func() error {
		for _, o := range old {
			if c.node.claims.current(c.namespace)[o.Metadata.Name].Metadata.UID == o.Metadata.UID {
				return fmt.Errorf("%s still exists", o.Metadata.Name)
			}
		}
		return nil
	})
}

// strandVolume makes a pod's volume unreachable, as if it were local to a node that is gone. A running pod keeps
// the volume, but its successor cannot be scheduled.
func (c *testCase) strandVolume(pod string) {
	c.t.Helper()
	c.request(http.MethodPatch, "/api/v1/nodes/"+nodeName,
		fmt.Sprintf(`{"metadata": {"labels": {%q: "lost"}}}`, c.claim(pod).volumeName()))
}

// hideVolume replaces a pod's volume with an empty one, and returns the directory that now has the files. A running
// container keeps the old files, so the change takes effect when the pod is next deleted or killed.
func (c *testCase) hideVolume(pod string) (saved string) {
	c.t.Helper()
	dir := c.claim(pod).dir()
	saved = c.spareDir()
	c.must(os.Rename(dir, saved))
	c.must(makeVolumeDir(dir))
	return saved
}

// wipeVolume empties a pod's volume for good, and deletes the pod.
func (c *testCase) wipeVolume(pod string) {
	c.t.Helper()
	saved := c.hideVolume(pod)
	c.deletePods(pod)
	c.must(os.RemoveAll(saved))
}

// copyVolume returns a directory with a copy of a pod's volume. The copy is consistent only if the pod is stopped.
func (c *testCase) copyVolume(pod string) (saved string) {
	c.t.Helper()
	saved = c.spareDir()
	c.run("cp", "--archive", c.claim(pod).dir(), saved)
	return saved
}

// restoreVolume replaces a pod's volume with the result of hideVolume or copyVolume. As with hideVolume, a running
// container keeps the files that it has.
func (c *testCase) restoreVolume(pod, saved string) {
	c.t.Helper()
	dir := c.claim(pod).dir()
	c.must(os.Rename(dir, c.spareDir()))
	c.must(os.Rename(saved, dir))
}

// spareDir returns an unused path on the file system of the volumes.
func (c *testCase) spareDir() string {
	c.t.Helper()
	parent, err := os.MkdirTemp(filepath.Join(volumesDir, c.namespace), "saved")
	c.must(err)
	return filepath.Join(parent, "volume")
}
