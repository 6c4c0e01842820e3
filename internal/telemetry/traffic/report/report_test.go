package report

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic"
	"keelson/internal/testing/golden"
)

type (
	work        = keelsonv1.Work
	topResponse = keelsonv1.TopResponse
)

// TestSum checks that the members' rates add up even if their responses cover different periods.
func TestSum(t *testing.T) {
	member := func(seconds int64) *topResponse {
		w := &work{Name: "a", Puts: 100 * seconds, Watchers: 7}
		return &topResponse{
			Seconds:         float64(seconds),
			SingleKeyLeases: 5,
			Total:           w,
			Clients:         []*work{w, {Name: fmt.Sprint(seconds)}},
		}
	}
	a := Sum([]*topResponse{member(30), member(60), {}})
	if w := a.Clients[2]; a.Seconds != 60 || a.Total.Puts != 200*60 || w.Puts != 200*60 || w.Watchers != 14 ||
		a.SingleKeyLeases != 5 {
		t.Errorf("Sum = %v, want 60 seconds, 12000 puts, 14 watchers and 5 single-key leases", a)
	}
}

func TestSumHasAllFields(t *testing.T) {
	w := &work{}
	fields := w.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Kind() == protoreflect.Int64Kind {
			w.ProtoReflect().Set(f, protoreflect.ValueOfInt64(1))
			if Sum([]*topResponse{{Total: w}, {Total: w}}).Total.ProtoReflect().Get(f).Int() != 2 {
				t.Errorf("Sum does not add up field %s", f.Name())
			}
		}
	}
}

// TestNotes checks each rule on both sides of its threshold.
func TestNotes(t *testing.T) {
	busy := &topResponse{
		Seconds: 60,
		Total:   &work{Requests: 1000, Puts: 1000, CpuUs: 100, WrittenBytes: 100},
		Clients: make([]*work, 2),
	}
	idle := &topResponse{
		Seconds: 60,
		Total:   &work{Requests: 100, Puts: 100, Leases: 100, CpuUs: 100},
		Clients: make([]*work, 2),
	}
	leases := func(requests, single int64) string {
		total := &work{Requests: 1000, Leases: requests}
		return join(Notes(&topResponse{Seconds: 60, Total: total, SingleKeyLeases: single})...)
	}
	for i, c := range [][2]string{
		{ClientNote(busy, &work{Requests: 6000, CpuUs: 50, KeyWatchers: 1000, Watchers: 5000}), ""},
		{ClientNote(busy, &work{Requests: 6000, CpuUs: 51}), "causes 51 % of the load"},
		{ClientNote(busy, &work{Requests: 21 * 60, CpuUs: 51}), ""}, // an open console
		{ClientNote(idle, &work{CpuUs: 51}), ""},
		{ClientNote(busy, &work{Requests: 6000, CpuUs: 51, Name: traffic.Others}), ""},
		{ClientNote(idle, &work{KeyWatchers: 1001}), "watches 1,001 single keys"},
		{ClientNote(idle, &work{LargeLists: 2, LargeListKeys: 105_200}), "lists 52,600 keys every 30 s"},
		{ClientNote(&topResponse{Total: &work{}, MemoryBudgetBytes: 100}, &work{MemoryBytes: 9}), ""},
		{ClientNote(&topResponse{Total: &work{}, MemoryBudgetBytes: 100}, &work{MemoryBytes: 10}), "holds 10 %"},
		{GroupNote(idle, &work{LargeLists: 1, LargeListKeys: 10_001}), "is listed without a limit: 10,001 keys once"},
		{KeyNote(busy, &work{Txns: 200, Gets: 900, WrittenBytes: 20}), ""},
		{KeyNote(busy, &work{Txns: 210}), "gets 21 % of the writes"},
		{KeyNote(busy, &work{WrittenBytes: 21}), "gets 21 % of the written bytes"},
		{KeyNote(idle, &work{Puts: 100}), ""},
		{leases(500, 1000), ""},
		{leases(510, 0), "51 % of the requests are for leases"},
		{leases(0, 1001), "1,001 leases have one key each"},
		{join(Notes(idle)...), ""},
	} {
		if got, want := c[0], c[1]; !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("case %d: note = %q, want prefix %q", i, got, want)
		}
	}
}

func TestText(t *testing.T) {
	const apiserver = "kube-apiserver-etcd-client@10.0.0.1"
	long := "/registry/leases/" + strings.Repeat("long/", 50) + "n17"
	members := []*topResponse{
		{
			MemberName:        "m1",
			Leader:            true,
			Seconds:           60,
			SingleKeyLeases:   4000,
			MemoryBudgetBytes: 190e6,
			Total: &work{
				MemoryBytes:  5e6,
				Requests:     110_000,
				Puts:         18_000,
				Txns:         24_000,
				Lists:        2,
				Leases:       67_998,
				CpuUs:        2e6,
				WrittenBytes: 72e6,
				Watchers:     4112,
			},
			Clients: []*work{
				{Name: apiserver, Requests: 109_998, WrittenBytes: 72e6, ReadBytes: 126e6, CpuUs: 9e5, Slow: 3, Watchers: 112},
				{Name: "backup@10.0.7.12", Requests: 2, ReadBytes: 177e6, CpuUs: 11e5, LargeLists: 2, LargeListKeys: 105_200},
				{Name: "dns@10.0.7.13", Watchers: 4000, KeyWatchers: 4000, MemoryBytes: 5e6},
			},
			Groups: []*work{
				{Name: "configmaps", Requests: 2, ReadBytes: 177e6, CpuUs: 11e5, LargeLists: 2, LargeListKeys: 105_200},
			},
			Keys: []*work{{Name: long, Requests: 9600, Txns: 9600, WrittenBytes: 4e6, CpuUs: 16e4}},
		},
	}
	calls := Calls([]*keelsonv1.SlowResponse{
		{
			MemberName: "m1",
			Requests: []*keelsonv1.SlowCall{
				{
					TookUs:       640e3,
					SyncingUs:    610e3,
					RaftUs:       30e3,
					Client:       apiserver,
					Request:      "txn " + long,
					Keys:         1,
					RequestBytes: 374,
				},
			},
		},
		{MemberName: "m2", Requests: []*keelsonv1.SlowCall{
			{
				UnixMs:        5116,
				TookUs:        1410e3,
				ReadingUs:     210e3,
				SendingUs:     1200e3,
				Client:        "backup@10.0.7.12",
				Request:       "list /registry/configmaps/ (no limit)",
				Keys:          52_600,
				ResponseBytes: 88e6,
			},
		}},
	})
	for _, width := range []int{80, 160} {
		text := Top{
			members,
			Sum(members),
			false,
			2,
		}.Text(
			width,
		) + "\n" + Top{
			members,
			Sum(members),
			true,
			2,
		}.Text(
			width,
		) + "\n" + SlowText(
			calls,
			width,
		)
		golden.File(t, fmt.Sprintf("testdata/%d.txt", width), text)
		for line := range strings.SplitSeq(text, "\n") {
			if utf8.RuneCountInString(line) > width {
				t.Errorf("line is wider than %d columns: %s", width, line)
			}
		}
	}
}
