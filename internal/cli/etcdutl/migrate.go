package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/coreos/go-semver/semver"
	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/config"
	"keelson/internal/storage/datadir"
)

func (u *utl) migrateCommand() *cobra.Command {
	var dataDir, target string
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Changes the storage version that a data directory states",
		Long:  "Tells whether a data directory fits a version. Its form does not depend on the version, so nothing is ever changed.",
		RunE: u.body(func(context.Context, []string) error {
			v, err := parseTarget(target)
			if err != nil {
				return &failure{exitArguments, err}
			}
			return u.migrate(datadir.Of(dataDir, ""), v)
		}),
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "Path to the etcd data dir")
	cmd.Flags().StringVar(&target, "target-version", "",
		`Target etcd version to migrate contents of data dir. Minimal value 3.5. Format "X.Y" for example 3.6.`)
	cmd.Flags().Bool("force", false, "Accepted and without effect: there is nothing that could be forced.")
	requireDir(cmd, "data-dir")
	if err := cmd.MarkFlagRequired("target-version"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// parseTarget parses "X.Y", with etcd's error texts.
func parseTarget(s string) (*semver.Version, error) {
	if strings.Count(s, ".") != 1 {
		return nil, fmt.Errorf("wrong target version format, expected \"X.Y\", got %q", s)
	}
	v, err := semver.NewVersion(s + ".0")
	if err != nil {
		return nil, fmt.Errorf("failed to parse target version: %w", err)
	}
	if v.LessThan(semver.Version{Major: 3, Minor: 5}) {
		return nil, fmt.Errorf("target version %q not supported. Minimal \"3.5\"", s)
	}
	return v, nil
}

// migrate handles a directory of Keelson. Its version is always that of the running release, and
// etcd cannot read it.
func (u *utl) migrate(p datadir.Dirs, target *semver.Version) error {
	if p.HasDB(u.FS) {
		return errors.New("this data directory was written by etcd: migrate it with the etcdutl of that release; " +
			"Keelson starts on those of 3.5 to 3.7 as they are")
	}
	if !p.HasCheckpoint(u.FS) {
		return u.missing(p)
	}
	ours, wanted := semver.New(config.Version), minorOf(target.String())
	switch {
	case wanted == minorOf(config.Version):
		u.logger().Info("storage version up-to-date", zap.String("storage-version", wanted))
		return nil
	case target.Major != ours.Major:
		return errors.New("cannot create migration plan: changing major storage version is not supported")
	case target.Minor > ours.Minor:
		return fmt.Errorf("cannot create migration plan: version %q is not supported", target)
	}
	return fmt.Errorf("cannot create migration plan: etcd %s cannot read a data directory of Keelson: "+
		"take a snapshot with `etcdctl snapshot save` and restore it with the etcdutl of etcd %s", wanted, wanted)
}
