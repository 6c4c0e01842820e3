// Package packaging has the files that distributions, containers and Kubernetes
// need for the three programs: see docs/start/install.md. Its tests fail if a file does not
// fit the programs.
package packaging
