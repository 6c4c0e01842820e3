// Package packaging holds the files for deploying Keelson with systemd, containers, Kubernetes and Helm; see
// docs/start/install.md. Its tests check that those files stay consistent with the programs.
package packaging
