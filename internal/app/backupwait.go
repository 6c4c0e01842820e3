package app

import (
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

const (
	// While a member waits for the backup repository, the pause between two looks doubles up to maxBackupWaitPause.
	minBackupWaitPause = 250 * time.Millisecond
	maxBackupWaitPause = 10 * time.Second
	// backupWaitTimeout limits one look at the repository. It is well below extendTimeout.
	backupWaitTimeout = 30 * time.Second
	// backupWaitReminder is how often the log repeats why the member is waiting.
	backupWaitReminder = time.Minute
)

// awaitBackupsEarly waits for the backup repository before anything is written to an empty data directory, so that a
// backup can be restored into that directory meanwhile.
func (rc *recoverer) awaitBackupsEarly(ctx context.Context, dirs datadir.Dirs) error {
	hasData := func() bool { return wal.Exist(rc.fs, dirs.WAL) || dirs.HasCheckpoint(rc.fs) || dirs.HasDB(rc.fs) }
	if rc.backups == nil || rc.flight != nil || rc.cfg.Cluster.State == config.StateExisting || hasData() {
		return nil
	}
	restored := func() bool { return hasData() && dirs.CheckFinished(rc.fs) == nil }
	// If there is no plan, the normal startup reports why, unless it turns out to need none.
	plan := func() (bootstrap.Plan, bool) {
		p, err := rc.plan(ctx)
		return p, err == nil
	}
	return rc.awaitBackups(ctx, plan, restored)
}

// planBootstrap is like the plan method, but does not let a bootstrap pass the backup repository unchecked.
func (rc *recoverer) planBootstrap(ctx context.Context) (bootstrap.Plan, error) {
	if rc.flight != nil {
		return rc.flight.planned()
	}
	p, err := rc.plan(ctx)
	if err != nil || p.Joining || rc.backups == nil || rc.mayBootstrap {
		return p, err
	}
	return p, rc.awaitBackups(ctx, func() (bootstrap.Plan, bool) { return p, true }, func() bool { return false })
}

// awaitBackups waits while the backup repository holds backups or cannot be read, because an empty cluster would
// take the place of the lost one. It sets rc.mayBootstrap if the repository is empty, or if a peer runs one of its
// generations. It also returns if there is no plan, or once the restored function returns true.
func (rc *recoverer) awaitBackups(ctx context.Context, plan func() (bootstrap.Plan, bool), restored func() bool) error {
	defer rc.waiting("")
	var p bootstrap.Plan
	var logged time.Time
	for pause := minBackupWaitPause; !restored(); pause = min(2*pause, maxBackupWaitPause) {
		rc.askForTime()
		ids, err := rc.storedGenerations(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil && len(ids) == 0 {
			rc.mayBootstrap = true
			return nil
		}
		reason := rc.backupWaitReason(err)
		rc.waiting(reason)
		rc.repairing() // This serves the probes.
		if err == nil && p.MemberID == 0 {
			var ok bool
			p, ok = plan()
			if !ok {
				return ctx.Err()
			}
		}
		if err == nil && rc.peerRuns(ctx, p, ids) {
			rc.mayBootstrap = true
			return nil
		}
		if now := rc.clock.Now(); logged.IsZero() || now.Sub(logged) >= backupWaitReminder {
			logged = now
			rc.logger.Warn("not bootstrapping an empty cluster", zap.String("reason", reason))
		}
		t := rc.clock.NewTimer(pause)
		select {
		case <-t.C():
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		}
	}
	return nil
}

// backupWaitReason tells the operator what to do. The error is nil if the repository could be read.
func (rc *recoverer) backupWaitReason(err error) string {
	found := fmt.Sprintf("%s holds backups", rc.backups)
	if err != nil {
		found = fmt.Sprintf("%s may hold backups and cannot be read (%v)", rc.backups, err)
	}
	command := restoreCommand(rc.cfg)
	return fmt.Sprintf("this member has no data, but %s. To get the data back, run `%s` "+
		"for only one member; it prints the commands for the others. "+
		"If this really is a new cluster, start it with another --backup-url, or with none for now", found, command)
}

// restoreCommand returns the shell command that restores a member's data directory. Anyone may read it in /readyz,
// so it has placeholders for the keys.
func restoreCommand(cfg *config.Config) string {
	command := fmt.Sprintf("etcdutl backup restore %s latest --name %s --data-dir %s",
		shellWord(restoreURL(cfg.Backup.URL)), shellWord(cfg.Name), shellWord(cfg.DataDir))
	if cfg.WALDir != "" {
		command += " --wal-dir " + shellWord(cfg.WALDir)
	}
	if cfg.Encryption.Key != "" {
		command += " --encryption-key SAME-AS-THIS-MEMBER"
	}
	if cfg.Backup.Key != "" {
		command += " --identity RESTORE-KEY"
	}
	return command
}

// restoreURL returns a backup URL with only the options that a reader needs, and without credentials.
func restoreURL(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return "URL"
	}
	options := u.Query()
	if endpoint, err := url.Parse(options.Get("endpoint")); err == nil && endpoint.Host != "" {
		options.Set("endpoint", endpoint.Scheme+"://"+endpoint.Host)
	}
	readable := strings.NewReplacer("%3A", ":", "%2F", "/")
	var query []string
	for _, name := range []string{"endpoint", "region", "path-style", "ca-file"} {
		if options.Has(name) {
			query = append(query, name+"="+readable.Replace(url.QueryEscape(options.Get(name))))
		}
	}
	u.User, u.Fragment, u.RawQuery = nil, "", strings.Join(query, "&")
	return u.String()
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// shellWord quotes a word for a POSIX shell, if that is necessary.
func shellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func (rc *recoverer) storedGenerations(ctx context.Context) ([]base.GenerationID, error) {
	life := lifecycle.New(rc.clock)
	defer life.Stop()
	ctx, cancel := life.WithTimeout(ctx, backupWaitTimeout)
	defer cancel()
	return rc.backups.GenerationIDs(ctx)
}

// peerRuns reports whether another member of the planned cluster runs one of the given generations.
func (rc *recoverer) peerRuns(ctx context.Context, p bootstrap.Plan, ids []base.GenerationID) (found bool) {
	stored := func(id base.GenerationID) bool { return slices.Contains(ids, id) }
	life := lifecycle.New(rc.clock)
	defer life.Stop()
	rc.withDeps(func(d bootstrap.Deps) {
		for _, m := range p.Members {
			for i := 0; i < len(m.PeerURLs) && m.ID != p.MemberID && !found; i++ {
				asking, cancel := life.WithTimeout(ctx, dialTimeout(rc.cfg))
				reply, err := d.Generation(asking, m.PeerURLs[i])
				cancel()
				runs := stored(reply.Lineage.ID) || slices.ContainsFunc(reply.Lineage.Forked, stored)
				found = err == nil && reply.Cluster == p.ClusterID && runs
			}
		}
	})
	return found
}
