package catchup

import (
	"testing"
	"time"

	"keelson/internal/base"
)

type matches = map[base.MemberID]base.Index

// TestLogHeld checks that the log is held while a snapshot is being sent, and then for as long as the
// member makes progress.
func TestLogHeld(t *testing.T) {
	r := newRecipients()
	now := time.Unix(0, 0)
	expect := func(want bool, below base.Index, m matches) {
		t.Helper()
		if got := r.needLog(now, below, m); got != want {
			t.Fatalf("held: %v, want %v", got, want)
		}
	}
	if r.any() || !r.begin(1) || r.begin(1) || !r.begin(2) {
		t.Fatal("want any() = false at first, and begin to succeed exactly once for each member")
	}
	expect(true, 100, nil)
	r.end(1, false, now)
	expect(true, 100, nil) // the other snapshot is still being sent
	r.end(2, true, now)
	expect(true, 100, matches{2: 50})
	for match := base.Index(51); match < 60; match++ { // slow progress over a long time
		now = now.Add(holdLog - 1)
		expect(true, 100, matches{2: match})
	}
	expect(false, 100, matches{2: 99}) // it needs 100 next
	if r.any() {
		t.Fatal("any() = true, want false when no member needs a snapshot")
	}

	r.begin(2) // it was too slow, and makes no progress this time
	r.end(2, true, now)
	expect(true, 200, matches{2: 100})
	now = now.Add(holdLog - 1)
	expect(true, 200, matches{2: 100})
	now = now.Add(1)
	expect(false, 200, matches{2: 100})

	r.begin(3) // its progress is unknown, because this member is no longer the leader
	r.end(3, true, now)
	expect(true, 300, nil)
	now = now.Add(holdLog)
	expect(false, 300, nil)
}

// TestLogHeldOnFullDisk checks that this member's writes take priority over a transfer to another member.
func TestLogHeldOnFullDisk(t *testing.T) {
	f := newFixture(t)
	expect := func(want bool, when string) {
		t.Helper()
		if f.HoldsLog(1) != want {
			t.Fatalf("%s: held: %v", when, !want)
		}
	}
	expect(false, "no member needs it")
	f.recipients.begin(9)
	expect(true, "a state is being sent")
	f.disk.SetQuota(f.disk.UsedBytes() + holdFree/2)
	expect(false, "the disk is nearly full")
	f.disk.SetQuota(0)
	expect(true, "there is free space again")
}
