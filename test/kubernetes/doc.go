// Package kubernetes tests disaster recovery under a real kube-apiserver and kube-controller-manager. No kubelet
// runs, so pods stay pending. The tests that run real pods are in the directory pods, and share [ControlPlane].
//
// The tests are skipped unless both programs are in PATH. They are in conda-forge's package kubernetes-server. With
// KEELSON_REQUIRE_KUBERNETES=1, a missing program is a failure.
package kubernetes
