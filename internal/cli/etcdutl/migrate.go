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

func migrateCommand(u *utl) *cobra.Command {
	var dataDir, target string
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Checks whether a data directory is compatible with an etcd version",
		Long: `Checks whether a data directory is compatible with the target version. Keelson's
format does not depend on the version, so the directory is never modified.`,
		RunE: u.body(func(context.Context, []string) error {
			v, err := parseTarget(target)
			if err != nil {
				return &failure{exitArguments, err}
			}
			return u.migrate(datadir.Of(dataDir, ""), v)
		}),
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "Path to the data directory")
	cmd.Flags().StringVar(&target, "target-version", "",
		`Target etcd version as "X.Y", such as 3.6 (at least 3.5)`)
	cmd.Flags().Bool("force", false, "Ignored; accepted for compatibility with etcd")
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

// migrate checks a data directory against the target version. A Keelson directory always has the version of
// the running release, and no etcd release can read it.
func (u *utl) migrate(p datadir.Dirs, target *semver.Version) error {
	if p.HasDB(u.FS) {
		return errors.New("this data directory was written by etcd: migrate it with the etcdutl of that release; " +
			"Keelson can start on directories from etcd 3.5 to 3.7 without a migration")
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
	return fmt.Errorf("cannot create migration plan: etcd %s cannot read a Keelson data directory: "+
		"take a snapshot with `etcdctl snapshot save` and restore it with the etcdutl of etcd %s", wanted, wanted)
}
