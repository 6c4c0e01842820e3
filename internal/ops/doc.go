// Package ops groups the packages that protect and convert a member's data: backups, the background check
// for damage (scrub), self-repair, key rotation (reencrypt), recovery from a lost quorum (lostquorum),
// restoring a member (restore), and the conversion of etcd's data directories (adopt). Package survey collects
// the members' reports for a diagnosis.
//
// The packages in this directory may import server and everything below it.
package ops
