package cluster

import (
	"fmt"
	"testing"
	"time"
)

// histories lists one history for each kind of fault.
var histories = []history{
	{name: "memberships", members: 3, nemesis: memberships, atLeast: 16 * time.Second}, // the longest ones come first
	{name: "full-disks", members: 3, set: withDisks, load: bulky, nemesis: fullDisks, atLeast: 14 * time.Second},
	{name: "quiet", members: 3, nemesis: quiet},
	{name: "kills", members: 3, nemesis: kills},
	{name: "kills-of-five", members: 5, nemesis: kills},
	{name: "partitions", members: 3, nemesis: partitions},
	{name: "partitions-of-five", members: 5, nemesis: partitions},
	{name: "pauses", members: 3, nemesis: pauses},
	{name: "restarts", members: 3, nemesis: restarts},
	{name: "slow-disks", members: 3, set: withDisks, nemesis: slowDisks},
	{name: "catch-ups", members: 3, set: shortLog, nemesis: catchUps, proof: bySnapshot},
	{name: "transfers", members: 3, nemesis: transfers},
	{name: "medley-of-five", members: 5, set: shortLog, nemesis: medley},
}

// bySnapshot is the message that a member logs after it has received a snapshot.
const bySnapshot = "applied snapshot"

func withDisks(s *settings) { s.disks = true }

// bulky writes enough to fill a 64 MB log file in a few seconds. Log files are preallocated, so
// a full disk has no effect until the member needs the next file.
func bulky(l *load) { l.bulkBytes = 600 << 10 }

// shortLog keeps so few entries that a member needs a snapshot after being disconnected for a second.
func shortLog(s *settings) { s.snapshotCount, s.catchUpEntries = 40, 10 }

// TestHistories runs every history.
func TestHistories(t *testing.T) {
	skipIfShort(t)
	playAll(t, histories)
}

// TestMixed runs histories in clusters of Keelson and etcd members. The log is short, so the leader
// sends a snapshot to each member that joins or was down.
func TestMixed(t *testing.T) {
	skipIfShort(t)
	etcd := etcdBinary(t, "3.7")
	// Member i runs etcd if the pattern has an "e" at index i. The pattern repeats for later members.
	kinds := func(letters string) func(*settings) {
		return func(s *settings) {
			shortLog(s)
			s.binary = func(i int) string {
				if letters[i%len(letters)] == 'e' {
					return etcd
				}
				return serverBinary
			}
		}
	}
	playAll(t, []history{
		{name: "replace-and-back", members: 3, set: kinds("eee"), nemesis: replaceAndBack(serverBinary, etcd)},
		{name: "memberships", members: 3, set: kinds("ekke"), nemesis: memberships, atLeast: 16 * time.Second},
		{name: "one-etcd", members: 3, set: kinds("kek"), nemesis: medley},
		{name: "two-etcds", members: 3, set: kinds("eke"), nemesis: medley},
		{name: "kills", members: 3, set: kinds("kke"), nemesis: kills},
		{name: "catch-ups-one-etcd", members: 3, set: kinds("kek"), nemesis: catchUps, proof: bySnapshot},
		{name: "catch-ups-two-etcds", members: 3, set: kinds("eke"), nemesis: catchUps, proof: bySnapshot},
		{name: "partitions", members: 3, set: kinds("kke"), nemesis: partitions},
		{name: "transfers", members: 3, set: kinds("kke"), nemesis: transfers},
	})
}

// playAll runs each history once. With KEELSON_CLUSTER_MINUTES it repeats them with new seeds.
func playAll(t *testing.T, hs []history) {
	length, end := shortHistory, time.Now()
	if minutes > 0 {
		length, end = longHistory, end.Add(time.Duration(minutes)*time.Minute)
	}
	for round := uint64(0); ; round++ {
		t.Run(fmt.Sprint(seed+round), func(t *testing.T) {
			for _, h := range hs {
				t.Run(h.name, func(t *testing.T) {
					t.Parallel()
					h.play(t, seed+round, length)
				})
			}
		})
		if t.Failed() || !time.Now().Before(end) {
			return
		}
	}
}
