package etcdutl

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/texttable"
	"keelson/internal/base/wire"
	"keelson/internal/storage/revlog"
	"keelson/internal/telemetry/usage"
	"keelson/internal/telemetry/usage/report"
)

func duCommand(u *utl) *cobra.Command {
	var f report.Flags
	cmd := &cobra.Command{
		Use:   "du <filename> [prefix]",
		Short: "Shows which keys use the most space in a snapshot or data directory",
		Long: `Shows which keys use the most space in a snapshot, an etcd database file or a
data directory, and how much of that space is history. See "etcdctl du --help"
for the columns. Needs about 150 bytes of memory per key.`,
		Args: cobra.RangeArgs(1, 2),
		RunE: u.body(func(ctx context.Context, args []string) error {
			show, err := u.printer()
			if err != nil {
				return err
			}
			r, err := f.Request(append(args, "")[1])
			if err != nil {
				return failf(exitArguments, "%w", err)
			}
			a := &keelsonv1.UsageResponse{}
			if err := u.readHistory(ctx, args[0], func(h history) error { return h.usage(r, a) }); err != nil {
				return err
			}
			f.Sort(a)
			return show(usageOfFile{a, &f, u})
		}),
	}
	f.Register(cmd.Flags())
	return cmd
}

// usage adds up the sizes of all keys that have the prefix given in the request.
func (h history) usage(r *keelsonv1.UsageRequest, to *keelsonv1.UsageResponse) error {
	keys := map[string]*usage.Sizes{}
	wanted := base.PrefixRange(r.Prefix)
	add := func(key []byte, tombstone bool, bytes int64) {
		if !wanted.Contains(key) {
			return
		}
		k := keys[string(key)]
		if k == nil {
			k = &usage.Sizes{}
			keys[string(key)] = k
		}
		k.History += k.Live
		k.Live = bytes
		if tombstone {
			k.History, k.Live = k.History+bytes, 0
		}
		k.Versions++
	}
	var err error
	if h.walk != nil {
		var record []byte
		err = h.walk(func(r revlog.Record) error {
			record = revlog.AppendRecord(record[:0], &r)
			add(r.Key, r.Tombstone, int64(len(record)))
			return nil
		})
	} else {
		err = h.records(func(rev base.Revision, tombstone bool, payload []byte) error {
			var kv wire.KeyValueView
			if err := kv.UnmarshalWire(payload); err != nil {
				return fmt.Errorf("revision %v: %w", rev, err)
			}
			add(kv.Key, tombstone, int64(len(base.AppendRevision(nil, rev, tombstone))+len(payload)))
			return nil
		})
	}
	if err != nil {
		return err
	}
	tally := usage.New(r)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		tally.Add([]byte(key), *keys[key])
	}
	to.Revision, to.CompactRevision = h.revision, max(h.compacted, 0)
	tally.Fill(to)
	return nil
}

type usageOfFile struct {
	a     *keelsonv1.UsageResponse
	flags *report.Flags
	u     *utl
}

func (o usageOfFile) MarshalJSON() ([]byte, error) { return json.Marshal(o.a) }
func (o usageOfFile) lines() string {
	return o.flags.Text(o.a, o.u.Clock.Now(), texttable.Width(o.u.Stdout), texttable.Height(o.u.Stdout))
}

func (o usageOfFile) table() (header, row []string) {
	header, _ = o.flags.Table(o.a)
	return header, nil
}

func (o usageOfFile) rows() [][]string {
	_, rows := o.flags.Table(o.a)
	return rows
}

func (o usageOfFile) fields() (all []field) {
	report.Fields(o.a, func(name string, value any) { all = append(all, field{name, value}) })
	return all
}
