package etcdctl

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
)

func (c *ctl) backupCommand() *cobra.Command {
	status := c.command(
		"status",
		"Shows the automatic backups and the time range they cover",
		func(cmd *cobra.Command, _ []string) error {
			found, err := c.findBackups(cmd)
			if err != nil {
				return err
			}
			return c.out.print(found)
		},
	)
	var wait bool
	now := c.command("now", "Starts a full backup", func(cmd *cobra.Command, _ []string) error {
		return c.backupNow(cmd, wait)
	})
	now.Flags().BoolVar(&wait, "wait", false, "wait for the backup to finish")
	var cluster bool
	check := operationsCommand(c, "check", "Checks that members can access the backup repository", "backup", &cluster,
		func(ctx context.Context, o keelsonv1.OperationsClient, endpoint string) (backupCheck, error) {
			r, err := o.BackupCheck(ctx, &keelsonv1.BackupCheckRequest{})
			return backupCheck{endpoint, r.GetUrl()}, err
		}, func(all []backupCheck) error { return c.out.print(backupCheckResult(all)) })
	check.Flags().BoolVar(&cluster, "cluster", false, "use the client URLs of all members")
	return c.strictGroup("backup <subcommand>", "Automatic backup related commands",
		status, now, check, c.backupListCommand())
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
	var failed error
	for i := 0; i < len(endpoints) && (found == nil || !found.status.OnDuty); i++ {
		last, err := c.askEach(
			cfg,
			endpoints[i:i+1],
			func(ctx context.Context, client *clientv3.Client, endpoint string) error {
				operations := keelsonv1.NewOperationsClient(client.ActiveConnection())
				s, err := operations.BackupStatus(ctx, &keelsonv1.BackupStatusRequest{})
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
	return found, nil
}

func (c *ctl) backupNow(cmd *cobra.Command, wait bool) error {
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
	r, err := operations.BackupNow(ctx, &keelsonv1.BackupNowRequest{Wait: wait})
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
	w.field("NextRemovalUnixMs", s.NextRemovalUnixMs)
	w.field("PinnedBytes", s.PinnedBytes)
	w.quoted("Error", s.Error)
	w.quoted("RemovalError", s.RemovalError)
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
		protection = "encrypted for " + countKeys(int(s.Recipients))
	}
	add("REPOSITORY", "%s (%s)", s.Url, protection)
	if s.OnDuty {
		add("BACKED UP BY", "%s", a.name)
	} else {
		add("BACKED UP BY", "another member, which is not responding")
	}
	if s.BaseRevision == 0 {
		add("NEWEST BASE", "none yet")
	} else {
		add(
			"NEWEST BASE",
			"%s, revision %d, %s%s",
			clockTime(s.BaseUnixMs),
			s.BaseRevision,
			humanize.Bytes(uint64(s.BaseBytes)),
			verifiedText(s),
		)
		add(
			"LOG UP TO",
			"%s, revision %d, %s ago",
			clockTime(s.LogUnixMs),
			s.LogRevision,
			shortAge(int64(a.now.Sub(time.UnixMilli(s.LogUnixMs))/time.Second)),
		)
	}
	if s.OldestUnixMs != 0 {
		add("CAN RESTORE", "any moment since %s", clockTime(s.OldestUnixMs))
	}
	for _, g := range s.Gaps {
		add("BUT NOT", "%s to %s", clockTime(g.FromUnixMs), clockTime(g.ToUnixMs))
	}
	if s.NextBaseUnixMs != 0 {
		add("NEXT BASE", "%s", clockTime(s.NextBaseUnixMs))
	}
	if s.NextRemovalUnixMs != 0 {
		add("NEXT REMOVAL", "%s", clockTime(s.NextRemovalUnixMs))
	}
	if s.PinnedBytes > 0 {
		add("NOT SAVED YET", "%s of compacted history", humanize.Bytes(uint64(s.PinnedBytes)))
	}
	if s.Error != "" {
		add("LAST ERROR", "%s", s.Error)
	}
	if s.RemovalError != "" {
		add("REMOVAL FAILED", "%s", s.RemovalError)
	}
	return rows
}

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
}

type backupCheckResult []backupCheck

func (a backupCheckResult) value() any { return a }

func (a backupCheckResult) simple(w *simpleWriter) {
	for _, one := range a {
		w.printf("%s can write, read, list and delete in %s\n", one.Endpoint, one.URL)
	}
}
