package etcddb

import "fmt"

// CheckVersions returns an error if a release newer than ours wrote the data, which may then contain
// fields that we do not know. Patch versions are ignored. Old data may have no version.
func (c *Content) CheckVersions(ours string) error {
	var major, minor int
	if _, err := fmt.Sscanf(ours, "%d.%d", &major, &minor); err != nil {
		return fmt.Errorf("version %q: %w", ours, err)
	}
	for _, v := range []string{c.StorageVersion, c.ClusterVersion} {
		if v == "" {
			continue
		}
		var theirMajor, theirMinor int
		if _, err := fmt.Sscanf(v, "%d.%d", &theirMajor, &theirMinor); err != nil {
			return fmt.Errorf("version %q of the data: %w", v, err)
		}
		if theirMajor > major || theirMajor == major && theirMinor > minor {
			return fmt.Errorf("the data has version %s, this is %s: use a release that knows it", v, ours)
		}
	}
	return nil
}
