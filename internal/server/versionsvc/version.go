package versionsvc

import (
	"errors"
	"fmt"

	"github.com/coreos/go-semver/semver"
	"go.etcd.io/etcd/api/v3/version"
)

// parse parses a version and drops its patch number, because members with the same minor version understand each
// other.
func parse(s string) (*semver.Version, error) {
	v, err := semver.NewVersion(s)
	if err != nil {
		return nil, err
	}
	return &semver.Version{Major: v.Major, Minor: v.Minor}, nil
}

// parseTarget parses the target of a downgrade, which is major.minor with an optional patch number.
func parseTarget(s string) (*semver.Version, error) {
	v, err := parse(s)
	if err != nil {
		v, err = parse(s + ".0")
	}
	return v, err
}

// short returns major.minor.
func short(v *semver.Version) string { return version.Cluster(v.String()) }

// below returns the only version that v may be downgraded to.
func below(v *semver.Version) semver.Version {
	return semver.Version{Major: v.Major, Minor: v.Minor - 1}
}

var errTarget = errors.New("invalid downgrade target")

// decide returns the next cluster version, or nil to keep the current version. The lowest argument is the lowest
// version among the servers, or nil if any version is unknown. The target argument is the target of the
// downgrade in progress, or nil if there is none.
func decide(present, lowest, target *semver.Version) (*semver.Version, error) {
	switch {
	case present == nil && lowest != nil:
		return lowest, nil
	case present == nil:
		oldest := version.V3_0
		return &oldest, nil
	case lowest == nil:
		return nil, nil
	case target != nil && *target == *present:
		return nil, nil
	case target != nil:
		if *target != below(present) || *target != below(lowest) {
			return nil, fmt.Errorf("%w %s: the cluster version is %s, the lowest member has %s",
				errTarget, short(target), short(present), short(lowest))
		}
		return target, nil
	case present.Major == lowest.Major && present.LessThan(*lowest):
		return lowest, nil
	}
	return nil, nil
}
