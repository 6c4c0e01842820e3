package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	keelsonv1 "keelson/api/keelson/v1"
)

func TestTextFitsHeight(t *testing.T) {
	a := &keelsonv1.UsageResponse{Total: &keelsonv1.UsageGroup{LiveBytes: 1000}, DbSizeInUse: 1000, MemberId: 1}
	for i := range 20 {
		group := &keelsonv1.UsageGroup{Name: fmt.Sprintf("group%02d/", i), HistoryBytes: int64(60 - i)}
		a.Groups = append(a.Groups, group)
	}
	for args, wantAll := range map[string]bool{"": false, "--keys": false, "-n 20": true} {
		var f Flags
		set := pflag.NewFlagSet("du", pflag.ContinueOnError)
		f.Register(set)
		if err := set.Parse(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		text := f.Text(a, time.Time{}, 80, 24)
		fits := strings.Count(text, "\n") < 24
		if fits == wantAll || strings.Contains(text, " more)") == wantAll || !strings.Contains(text, "group00/") {
			t.Errorf("du %s on 24 lines: want the largest row, and all others only with -n; got\n%s", args, text)
		}
		if text := f.Text(a, time.Time{}, 80, 0); !strings.Contains(text, "group19/") {
			t.Errorf("du %s without a terminal: want all rows, got\n%s", args, text)
		}
	}
}
