package console

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/config"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/health"
)

// unfitReplica is a replica with a fixed condition. It also stands in for the monitor's metrics.
type unfitReplica replica.Cause

func (r unfitReplica) Condition() replica.Condition {
	return replica.Condition{Cause: replica.Cause(r)}
}
func (unfitReplica) SetDiskFull(bool)               {}
func (unfitReplica) Problem(string, bool)           {}
func (unfitReplica) Syncs() (uint64, time.Duration) { return 0, 0 }

// monitorProblems returns the problems that a real health monitor reports for the given cause.
func monitorProblems(cause replica.Cause) []base.Problem {
	life := lifecycle.New(clock.Real{})
	r := unfitReplica(cause)
	m := health.New(health.Config{Replica: r, Metrics: r, Life: life, Logger: zap.NewNop()})
	if cause == replica.DiskFull {
		m.ReportDiskFull()
	}
	m.OnConditionChange(life.Stop)
	m.RunCondition()
	return m.Problems()
}

// TestReportedProblems checks that the console classifies the problems of a real health monitor
// correctly, and shows the monitor's text in full.
func TestReportedProblems(t *testing.T) {
	const outOfSpace, stalled = "m1 is out of disk space.", "m1 cannot process writes."
	for cause, want := range map[replica.Cause]string{
		replica.DiskFull:       outOfSpace,
		replica.OutOfSpace:     outOfSpace,
		replica.CommitStalled:  stalled,
		replica.SnapshotFailed: stalled,
		replica.ApplyStalled:   stalled,
		replica.LogStalled:     stalled,
		replica.Diverged:       stalled,
	} {
		o := &overview{Members: []*member{{Name: "m1", reported: monitorProblems(cause)}}}
		got := o.reported()
		if len(got) != 1 || got[0].Sentence != want || !strings.EqualFold(got[0].Context, cause.String()+".") {
			t.Errorf("problems for %q = %+v, want one with the headline %q and that text", cause, got, want)
		}
	}
}

// TestProblemsInTrailer checks that texts are paired with kinds, and kept even if a kind is missing.
func TestProblemsInTrailer(t *testing.T) {
	got := problemsIn(metadata.Pairs(
		config.ProblemTrailer, "first", config.ProblemKindTrailer, "paused", config.ProblemTrailer, "second",
	))
	want := []base.Problem{{Kind: base.ProblemPaused, Text: "first"}, {Text: "second"}}
	if !slices.Equal(got, want) {
		t.Errorf("problemsIn = %v, want %v", got, want)
	}
}
