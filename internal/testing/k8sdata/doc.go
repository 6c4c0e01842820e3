// Package k8sdata finds the data of a real Kubernetes control plane, which is not in the repository.
package k8sdata
