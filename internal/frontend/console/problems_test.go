package console

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

func TestSentences(t *testing.T) {
	const now = 1_800_000_000_000
	event := func(secondsAgo int64, kind keelsonv1.Event_Kind, id uint64) *keelsonv1.Event {
		return &keelsonv1.Event{UnixMs: now - 1000*secondsAgo, Kind: kind, MemberId: id}
	}
	for want, change := range map[string]func(m1, m2, m3 *member){
		"": func(_, _, _ *member) {},
		"warn m3 has not responded for 7 minutes. Reads and writes still work.": func(m1, _, m3 *member) {
			m3.Responds, m1.events = false, []*keelsonv1.Event{event(430, keelsonv1.Event_DISCONNECTED, 3)}
		},
		"bad No leader for 12 seconds: the cluster cannot accept writes. " +
			"warn m2 is not responding. warn m3 is not responding.": func(m1, m2, m3 *member) {
			m1.leader, m2.Responds, m3.Responds = 0, false, false
			m1.events = []*keelsonv1.Event{event(12, keelsonv1.Event_LEADER, 0)}
			m1.reported = []base.Problem{{Kind: base.ProblemNoMajority, Text: "any text"}}
		},
		"bad m2 has different data from the rest of the cluster.": func(m1, _, m3 *member) {
			m1.errors, m3.errors = []string{"memberID:2 alarm:CORRUPT "}, []string{"memberID:2  alarm:CORRUPT"}
		},
		"bad The database is full, so writes are being rejected. warn m3 is not responding.": func(m1, _, m3 *member) {
			m1.errors, m3.Responds = []string{"memberID:1 alarm:NOSPACE"}, false
		},
		"warn The database is 85 % full.": func(_, m2, _ *member) { m2.InUse, m2.Disk = 850, 990 },
		"warn The database is 99 % full.": func(_, m2, _ *member) {
			m2.InUse, m2.Disk, m2.Keelson = 850, 990, false
		},
		"warn m3 is 39,280 entries behind the leader.":    func(_, _, m3 *member) { m3.applied -= 39_280 },
		"warn m3 is running but cannot reach the leader.": func(_, _, m3 *member) { m3.leader = 0 },
		"bad m2 is out of disk space. warn m1 has a slow disk.": func(m1, m2, _ *member) {
			m1.reported = []base.Problem{{Kind: base.ProblemDiskSlow, Text: "voting members: certificate"}}
			m2.reported = []base.Problem{{Kind: base.ProblemDiskFull, Text: "any text"}}
		},
		"warn The leader changed 4 times in 10 minutes.": func(m1, _, _ *member) {
			for i, ago := range []int64{900, 700, 500, 300, 200, 100} {
				m1.events = append(m1.events, event(ago, keelsonv1.Event_LEADER, uint64(2-i%2)))
			}
		},
	} {
		o := &overview{Now: now}
		for id := 1; id <= 3; id++ {
			o.Members = append(o.Members, &member{ID: fmt.Sprint(id), Name: fmt.Sprint("m", id), Responds: true, started: true,
				figures: figures{Seen: now, Keelson: true, Started: int64(id), Term: 2, Quota: 1000, leader: 1, applied: 50_000}})
		}
		change(o.Members[0], o.Members[1], o.Members[2])
		o.conclude()
		var got []string
		for _, p := range o.Problems {
			got = append(got, p.Level, p.Sentence)
			if p.Steps[0].Command == "" {
				t.Errorf("the first step of problem %q has no command", p.Sentence)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q\nwant %s", got, want)
		}
	}
}

func TestChecks(t *testing.T) {
	var a checksResponse
	a.scrub([]memberResult[*keelsonv1.ScrubStatusResponse]{
		{
			Name:     "m1",
			Response: &keelsonv1.ScrubStatusResponse{EqualIndex: 5, Damage: []*keelsonv1.Damage{{Repair: "from m2"}}},
		},
		{Name: "m2", Response: &keelsonv1.ScrubStatusResponse{EqualIndex: 5, Damage: []*keelsonv1.Damage{{}}}},
		{Name: "m3"},
	})
	a.encryption(
		[]memberResult[*keelsonv1.EncryptionStatusResponse]{
			{Name: "m1", Response: &keelsonv1.EncryptionStatusResponse{SourceError: "no socket"}},
		},
	)
	a.backups(&keelsonv1.BackupStatusResponse{BaseUnixMs: 1, Error: "denied"})
	a.backups(&keelsonv1.BackupStatusResponse{BaseUnixMs: 1, Problems: []string{"a file is missing"}})
	want := []string{
		"Damaged files were found on m2.",
		"m1 cannot get its encryption key and would fail to restart.",
		"Backups cannot be written.",
		"A restore may fail or be incomplete.",
	}
	if len(a.Passed) > 0 ||
		!slices.EqualFunc(a.Problems, want, func(p problem, sentence string) bool { return p.Sentence == sentence }) {
		t.Errorf("checks = %+v, want the problems %q and no passed checks", a, want)
	}
}

func TestSeriesOfMembersAreCombined(t *testing.T) {
	of := func(from int64, values ...float32) *keelsonv1.SeriesResponse {
		return &keelsonv1.SeriesResponse{
			FromUnixMs: from,
			Series:     []*keelsonv1.TimeSeries{{Name: "puts", Values: values}, {Name: "sync_p99", Values: values}},
		}
	}
	got, err := json.Marshal(combine([]memberResult[*keelsonv1.SeriesResponse]{
		{
			ID:       "ahead",
			Response: of(0, 1, 1, 1, 1, 1),
		},
		{ID: "new", Response: of(15, 2)},
		{ID: "down", Response: of(0, 4, 4), Error: errChanged},
		{ID: "etcd", Error: errChanged},
	}, 5, 15))
	want := `{"from":5,"step":5,"length":3,"series":{"puts":[5,1,3],"sync_p99":[4,1,2]},` +
		`"sync":{"ahead":[1,1,1],"down":[4,null,null],"new":[null,null,2]}}`
	if string(got) != want {
		t.Errorf("combined series = %s, %v; want %s", got, err, want)
	}
}
