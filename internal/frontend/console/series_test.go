package console

import (
	"encoding/json"
	"testing"

	keelsonv1 "keelson/api/keelson/v1"
)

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
			Response: of(0, 1, 1, 1, 1, 1, 1),
		},
		{ID: "new", Response: of(20, 2)},
		{ID: "restarted", Response: of(-5, 4, 4, 4)}, // it has only its saved values so far
		{ID: "etcd", Error: errChanged},
	}, 5, 20))
	want := `{"from":5,"step":5,"length":4,"series":{"puts":[5,1,1,3],"sync_p99":[4,1,1,2]},` +
		`"sync":{"ahead":[1,1,1,1],"new":[null,null,null,2],"restarted":[4,null,null,null]}}`
	if string(got) != want {
		t.Errorf("combined series = %s, %v; want %s", got, err, want)
	}
}
