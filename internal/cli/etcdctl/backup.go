package etcdctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/ops/backup"
)

func backupCommand(c *ctl) *cobra.Command {
	status := c.command(
		"status",
		"Shows the automatic backups and the time range they cover",
		func(cmd *cobra.Command, _ []string) error {
			found, err := c.findBackups(cmd)
			if err != nil {
				return err
			}
			if err := c.out.print(found); err != nil {
				return err
			}
			return backupVerdict(found.status)
		},
	)
	var wait, acceptLoss bool
	now := c.command("now", "Starts a full backup", func(cmd *cobra.Command, _ []string) error {
		return c.backupNow(cmd, wait || acceptLoss, acceptLoss)
	})
	now.Flags().BoolVar(&wait, "wait", false, "wait for the backup to finish")
	now.Flags().BoolVar(&acceptLoss, "accept-loss", false,
		"give up the backups that are missing from the repository, and continue without them; implies --wait")
	var cluster bool
	check := c.command("check", "Checks access to the backup repository and reads all of its files",
		func(cmd *cobra.Command, _ []string) error { return c.backupCheck(cmd, &cluster) })
	check.Flags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return c.strictGroup("backup <subcommand>", "Automatic backup related commands",
		status, now, check, backupListCommand(c))
}

// backupStatusTimeout replaces the default command timeout. It is longer than a member waits for its repository, so
// that the member can say what is wrong.
const backupStatusTimeout = 15 * time.Second

// backupVerdict returns an error if any of the statuses has a problem.
func backupVerdict(all ...*keelsonv1.BackupStatusResponse) error {
	for _, s := range all {
		if len(s.GetProblems()) > 0 {
			return errors.New("the backups have problems, so a restore may fail or be incomplete")
		}
	}
	return nil
}

func (c *ctl) backupCheck(cmd *cobra.Command, cluster *bool) error {
	cfg, endpoints, err := c.oneByOne(cmd, cluster, clientv3.WithSerializable())
	if err != nil {
		return err
	}
	ask := func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (backupCheck, error) {
		// Reading every file can take long, but reaching the member should not.
		if _, err := o.BackupStatus(ctx, &keelsonv1.BackupStatusRequest{}); err != nil {
			return backupCheck{}, err
		}
		ctx, cancel := c.limitedByFlag(cmd)
		defer cancel()
		r, err := o.BackupCheck(ctx, &keelsonv1.BackupCheckRequest{})
		return backupCheck{endpoint, r.GetUrl(), r.GetStatus()}, err
	}
	c.allowForRepository(cmd)
	var statuses []*keelsonv1.BackupStatusResponse
	err = operate(c, cfg, endpoints, "backup", ask, func(all []backupCheck) error {
		for _, one := range all {
			statuses = append(statuses, one.Status)
		}
		return c.out.print(backupCheckResult(all))
	})
	return cmp.Or(err, backupVerdict(statuses...))
}

// allowForRepository raises the command timeout to backupStatusTimeout, unless the user has set it.
func (c *ctl) allowForRepository(cmd *cobra.Command) {
	if !cmd.Flags().Changed("command-timeout") {
		c.globals.commandTimeout = backupStatusTimeout
	}
}

// backups holds the backup status that one member reported, preferably the member that takes the backups.
type backups struct {
	endpoint string
	name     string // the reporting member's name
	status   *keelsonv1.BackupStatusResponse
	now      time.Time
}

// findBackups queries the endpoints, and then the other members, until it finds the member that takes the
// backups. If that member is unreachable, it returns another member's status.
func (c *ctl) findBackups(cmd *cobra.Command) (found *backups, err error) {
	cfg, endpoints, err := c.oneByOne(cmd, new(bool))
	if err != nil {
		return nil, err
	}
	endpoints = slices.Clone(endpoints)
	c.allowForRepository(cmd)
	var failed error
	var disabled []string // the endpoints of members without --backup-url
	for i := 0; i < len(endpoints) && (found == nil || !found.status.OnDuty); i++ {
		last, err := c.askEach(
			cfg,
			endpoints[i:i+1],
			func(ctx context.Context, client *clientv3.Client, endpoint string) error {
				operations := keelsonv1.NewOperationsClient(client.ActiveConnection())
				s, err := operations.BackupStatus(ctx, &keelsonv1.BackupStatusRequest{})
				if status.Code(err) == codes.FailedPrecondition {
					disabled = append(disabled, endpoint)
				}
				if err != nil {
					return endpointError(ctx, client, endpoint, "backup", err)
				}
				found = &backups{endpoint: endpoint, status: s, now: c.Clock.Now()}
				members, err := client.MemberList(ctx)
				if err != nil {
					return nil // the names and the other URLs are not essential
				}
				for _, m := range members.Members {
					if m.ID == s.MemberId {
						found.name = m.Name
					}
					for _, url := range m.ClientURLs {
						if !slices.Contains(endpoints, url) {
							endpoints = append(endpoints, url)
						}
					}
				}
				return nil
			},
			func(string, error) {},
		)
		if err != nil {
			return nil, err
		}
		if last != nil {
			failed = last
		}
	}
	if found == nil {
		return nil, failed
	}
	if !found.status.OnDuty && len(disabled) > 0 {
		found.status.Problems = append(found.status.Problems, fmt.Sprintf(
			"no member reports that it is making backups, and %s has no --backup-url", disabled[0]))
	}
	return found, nil
}

func (c *ctl) backupNow(cmd *cobra.Command, wait, acceptLoss bool) error {
	found, err := c.findBackups(cmd)
	if err != nil {
		return err
	}
	client, err := atEndpoint(c.client, found.endpoint)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx := context.Background() // like snapshots, backups have no default timeout
	if !wait || cmd.Flags().Changed("command-timeout") {
		limited, cancel := c.limited()
		defer cancel()
		ctx = limited
	}
	operations := keelsonv1.NewOperationsClient(client.ActiveConnection())
	r, err := operations.BackupNow(ctx, &keelsonv1.BackupNowRequest{Wait: wait, AcceptLoss: acceptLoss})
	if err != nil {
		return statusError{status.Convert(err)}
	}
	return c.out.print((*backupStarted)(r))
}

type backupStarted keelsonv1.BackupNowResponse

func (a *backupStarted) value() any { return (*keelsonv1.BackupNowResponse)(a) }

func (a *backupStarted) simple(w *simpleWriter) {
	if a.Revision == 0 {
		w.printf("the backup has started; \"etcdctl backup status\" shows when it is done\n")
		return
	}
	w.printf("backed up revision %d, %s\n", a.Revision, humanize.Bytes(uint64(a.Bytes)))
}

func (a *backups) value() any { return a.status }

func (a *backups) fields(w *fieldsWriter) {
	s := a.status
	w.id("MemberID", s.MemberId)
	w.field("OnDuty", s.OnDuty)
	w.quoted("URL", s.Url)
	w.field("Recipients", s.Recipients)
	w.field("BaseRevision", s.BaseRevision)
	w.field("BaseUnixMs", s.BaseUnixMs)
	w.field("BaseBytes", s.BaseBytes)
	w.quotedList("Verified", s.Verified)
	w.field("LogRevision", s.LogRevision)
	w.field("LogUnixMs", s.LogUnixMs)
	w.field("OldestUnixMs", s.OldestUnixMs)
	w.field("Gaps", len(s.Gaps))
	w.field("NextBaseUnixMs", s.NextBaseUnixMs)
	w.field("PinnedBytes", s.PinnedBytes)
	w.quoted("Error", s.Error)
	w.quoted("RemovalError", s.RemovalError)
	w.quoted("Generation", s.Generation)
	w.quoted("Latest", s.Latest)
	w.quotedList("Problems", s.Problems)
	w.quotedList("Notes", s.Notes)
}

func (a *backups) simple(w *simpleWriter) { w.columns(a.lines()) }

func (a *backups) table() (header []string, rows [][]string) {
	return []string{"BACKUPS", a.endpoint}, a.lines()
}

// lines returns the status as rows of a label and a value.
func (a *backups) lines() (rows [][]string) {
	s := a.status
	add := func(title, format string, args ...any) {
		rows = append(rows, []string{title, fmt.Sprintf(format, args...)})
	}
	protection := "not encrypted"
	if s.Recipients > 0 {
		protection = "encrypted and signed"
	}
	add("REPOSITORY", "%s (%s)", s.Url, protection)
	add("GENERATION", "%s", cmp.Or(s.Generation, "none yet"))
	if s.OnDuty {
		add("BACKED UP BY", "%s", a.name)
	} else {
		add("BACKED UP BY", "another member, which is not responding")
	}
	if s.BaseRevision == 0 {
		add("NEWEST BASE", "none known")
	} else {
		add(
			"NEWEST BASE",
			"%s, revision %d, %s%s",
			backupTime(s.BaseUnixMs),
			s.BaseRevision,
			humanize.Bytes(uint64(s.BaseBytes)),
			verifiedText(s),
		)
		add(
			"LOG UP TO",
			"%s, revision %d, %s ago",
			backupTime(s.LogUnixMs),
			s.LogRevision,
			shortAge(int64(a.now.Sub(time.UnixMilli(s.LogUnixMs))/time.Second)),
		)
	}
	if s.Latest != "" {
		add("LATEST POINT", "%s", s.Latest)
	}
	if s.OldestUnixMs != 0 {
		add("CAN RESTORE", "any moment since %s", backupTime(s.OldestUnixMs))
	}
	for _, g := range s.Gaps {
		add("BUT NOT", "%s to %s", backupTime(g.FromUnixMs), backupTime(g.ToUnixMs))
	}
	if s.NextBaseUnixMs != 0 {
		add("NEXT BASE", "%s", backupTime(s.NextBaseUnixMs))
	}
	if s.PinnedBytes > 0 {
		add("NOT SAVED YET", "%s of compacted history", humanize.Bytes(uint64(s.PinnedBytes)))
	}
	if s.RemovalError != "" {
		add("REMOVAL FAILED", "%s", s.RemovalError)
	}
	for _, problem := range s.Problems {
		add("PROBLEM", "%s", problem)
	}
	for _, note := range s.Notes {
		add("NOTE", "%s", note)
	}
	return rows
}

// backupTime formats a time in the form that --at accepts.
func backupTime(unixMs int64) string { return backup.Millis(unixMs).String() }

func verifiedText(s *keelsonv1.BackupStatusResponse) string {
	checked := slices.Clone(s.Verified)
	if s.Members > 0 {
		checked = slices.DeleteFunc(checked, func(what string) bool { return what == "members" })
		checked = append(checked, fmt.Sprintf("equal to %d of %d members", s.EqualMembers, s.Members))
	}
	if len(checked) == 0 {
		return ""
	}
	return "; verified: " + strings.Join(checked, ", ")
}

type backupCheck struct {
	Endpoint string
	URL      string
	Status   *keelsonv1.BackupStatusResponse
}

type backupCheckResult []backupCheck

func (a backupCheckResult) value() any { return a }

func (a backupCheckResult) simple(w *simpleWriter) {
	for _, one := range a {
		w.printf("%s can write, read, list and delete in %s\n", one.Endpoint, one.URL)
		for _, problem := range one.Status.GetProblems() {
			w.printf("  problem: %s\n", problem)
		}
		for _, note := range one.Status.GetNotes() {
			w.printf("  note: %s\n", note)
		}
		if s := one.Status; s != nil && len(s.Problems) == 0 {
			w.printf("  all files of generation %s are intact, and the latest restore point is %s\n", s.Generation, s.Latest)
		}
	}
}
