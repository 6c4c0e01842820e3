package etcdctl

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
	"keelson/internal/ops/backup"
)

const (
	maxVersions  = 1000 // the most versions that a member returns
	previewBytes = 48
)

func historyCommand(c *ctl) *cobra.Command {
	var limit int
	cmd := c.command("history [options] <key>", "Lists the versions of a key",
		func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return badArguments("history needs one key")
			}
			if limit < 1 || limit >= maxVersions {
				return badArguments("--limit must be between 1 and %d", maxVersions-1)
			}
			if _, err := c.configure(cmd); err != nil {
				return err
			}
			return c.show(c.history(args[0], limit))
		})
	cmd.Flags().IntVar(&limit, "limit", 20, "Maximum number of versions to list")
	return cmd
}

// keyHistory lists the versions of a key, newest first.
type keyHistory struct {
	Key      string       `json:"key"`
	Versions []keyVersion `json:"versions"`
	More     bool         `json:"more"` // --limit has cut the list off
	// CompactRevision is the revision before which versions may be missing, or 0 if nothing has been compacted.
	CompactRevision int64 `json:"compact_revision"`
}

type keyVersion struct {
	Revision int64  `json:"revision"`
	Time     string `json:"time,omitempty"`
	Deleted  bool   `json:"deleted"`
	Version  int64  `json:"version,omitempty"`
	Bytes    int    `json:"bytes"`
	Preview  string `json:"preview,omitempty"`
}

// versionsOf returns up to limit versions of a key, and a client for the member that listed them.
func (c *ctl) versionsOf(key string, limit int) (r *keelsonv1.HistoryResponse, member *clientv3.Client, err error) {
	err = c.firstMember(c.client.Endpoints, func(ctx context.Context, client *clientv3.Client) error {
		// History is served locally, so a linearizable read must first bring the member up to date.
		if _, err := client.Get(ctx, key, clientv3.WithCountOnly()); err != nil {
			return err
		}
		var err error
		r, err = operationsOf(client).History(ctx, &keelsonv1.HistoryRequest{Key: []byte(key), Limit: int32(limit)})
		if err != nil {
			return endpointError(ctx, client, client.Endpoints()[0], "history", err)
		}
		member = client
		return nil
	})
	return r, member, err
}

func (c *ctl) history(key string, limit int) (*keyHistory, error) {
	r, member, err := c.versionsOf(key, limit+1)
	if err != nil {
		return nil, err
	}
	h := &keyHistory{Key: key, Versions: []keyVersion{}, More: len(r.Versions) > limit}
	// A version's own revision may have been compacted, so it is read just before the next newer version.
	at := r.Revision
	for _, v := range r.Versions[:min(len(r.Versions), limit)] {
		got, err := withinTimeout(c, func(ctx context.Context) (*clientv3.GetResponse, error) {
			return member.Get(ctx, key, clientv3.WithRev(at), clientv3.WithSerializable())
		})
		if isCompacted(err) && len(h.Versions) > 0 {
			h.More = false
			break
		}
		if err != nil {
			return nil, err
		}
		version := keyVersion{Revision: v.Revision, Deleted: v.Deleted}
		if v.UnixMs != 0 {
			version.Time = backup.FormatTime(time.UnixMilli(v.UnixMs))
		}
		for _, kv := range got.Kvs {
			version.Version, version.Bytes, version.Preview = kv.Version, len(kv.Value), preview(kv.Value)
		}
		h.Versions = append(h.Versions, version)
		at = v.Revision - 1
	}
	times, err := withinTimeout(c, func(ctx context.Context) (*keelsonv1.RevisionAtResponse, error) {
		return operationsOf(member).RevisionAt(ctx, &keelsonv1.RevisionAtRequest{})
	})
	h.CompactRevision = times.GetCompactRevision()
	return h, err
}

// preview returns the beginning of a value, in a form that is safe to print.
func preview(value []byte) string {
	if len(value) > previewBytes {
		return safetext.Key(value[:previewBytes]) + "..."
	}
	return safetext.Key(value)
}

func (h *keyHistory) value() any { return h }

func (h *keyHistory) simple(w *simpleWriter) {
	rows := [][]string{{"REVISION", "TIME", "SIZE", "VALUE"}}
	for _, v := range h.Versions {
		row := []string{strconv.FormatInt(v.Revision, 10), v.Time, humanize.Bytes(uint64(v.Bytes)), v.Preview}
		if v.Time == "" {
			row[1] = "unknown"
		}
		if v.Deleted {
			row[2], row[3] = "-", "(deleted)"
		}
		rows = append(rows, row)
	}
	if len(h.Versions) == 0 {
		rows = [][]string{{fmt.Sprintf("%s has no versions in the history", safetext.Key([]byte(h.Key)))}}
	}
	w.columns(rows)
	switch {
	case h.More:
		w.printf("there are older versions (use --limit)\n")
	case h.CompactRevision > 0:
		w.printf("the history is compacted before revision %d\n", h.CompactRevision)
	}
}
