// Package pods tests the container image and the Helm chart in real pods, on a one-node Kubernetes that needs no
// container engine. docs/develop/testing.md lists the programs that it needs.
//
// The test binary runs three times:
//
//  1. The process that "go test" starts builds the image, finds the programs, and creates user, mount, network and
//     PID namespaces.
//  2. Process 1 of those namespaces mounts a memory file system for everything that is written, and reaps orphans.
//     It exits when its parent does, and the kernel then kills everything else.
//  3. Its child runs the tests. It starts containerd and Kubernetes once, and itself acts as the name server, the
//     volume provisioner and the S3 server.
//
// Root in the namespaces is never root on the machine, because a kubelet would then set kernel parameters and create
// cgroups for the whole machine.
//
// Each test calls newCase, which gives it a Kubernetes namespace and runs it in parallel with the others. A case
// fails if a container restarts that the test did not kill.
//
// Resource limits, affinity, NetworkPolicy, cluster IPs, storage drivers and fsGroup have no effect here, and syncs
// cost nothing.
package pods
