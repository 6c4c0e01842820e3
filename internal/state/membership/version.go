package membership

import "github.com/coreos/go-semver/semver"

// TooOld reports whether a cluster version shows that the cluster may have members of etcd 3.4 or
// older. They panic on the entry with which we publish our attributes. Version 3.0 does not count,
// because a cluster of any version has it until all its members have responded.
func TooOld(clusterVersion string) bool {
	v, err := semver.NewVersion(clusterVersion)
	return err == nil && v.Major == 3 && v.Minor > 0 && v.Minor < 5
}
