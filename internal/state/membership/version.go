package membership

import "github.com/coreos/go-semver/semver"

// TooOld reports whether a cluster version indicates that some members may be running etcd 3.4 or older.
// Such members panic on the entry that publishes our attributes. Version 3.0 does not count as too old,
// because every cluster reports 3.0 until all of its members have responded.
func TooOld(clusterVersion string) bool {
	v, err := semver.NewVersion(clusterVersion)
	return err == nil && v.Major == 3 && v.Minor > 0 && v.Minor < 5
}
