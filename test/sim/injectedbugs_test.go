package sim

import (
	"strings"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/testing/consistency"
)

// plant is a bug that is deliberately injected into a member or the simulation, to prove that the checks find it.
type plant string

const (
	nothing           plant = ""
	disksThatLie      plant = "disks that lie about syncs"
	readsWithoutRound plant = "reads without a read-index round"
	leasesByTheWall   plant = "leases that count by the wall clock"
	watchesWithGaps   plant = "watches with gaps"
	proposalsTwice    plant = "proposals that arrive twice" // docs/develop/bugs.md, row 9
	everybodyIsRoot   plant = "clients that are taken for root"
)

// disk returns the file system that a member uses when this bug is injected.
func (p plant) disk(fs vfs.FS) vfs.FS {
	if p == disksThatLie {
		return lyingFS{fs}
	}
	return fs
}

// lyingFS skips syncs of the raft log but reports that they succeeded.
type lyingFS struct{ vfs.FS }

func (f lyingFS) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	return lie(name, file), err
}

func (f lyingFS) OpenReadWrite(name string) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name)
	return lie(name, file), err
}

func lie(name string, f vfs.File) vfs.File {
	if f == nil || !inLog(name) {
		return f
	}
	return lyingFile{f}
}

type lyingFile struct{ vfs.File }

func (lyingFile) Sync() error     { return nil }
func (lyingFile) SyncData() error { return nil }

// TestPlantedFaultsAreFound checks that each injected bug causes an expected problem to be reported in at least
// one history.
func TestPlantedFaultsAreFound(t *testing.T) {
	skipIfShort(t)
	for _, p := range []struct {
		plant plant
		only  []string
		says  []string // the report must contain one of these texts
	}{
		{disksThatLie, []string{"power cut of all"},
			[]string{"not linearizable", "no operation did", "stale: ", "should be", "does not start", "stopped by itself"}},
		{proposalsTwice, []string{"raft's messages lost, repeated, late"}, []string{"no operation did"}},
		{readsWithoutRound, []string{"messages to one are lost", "isolation of one"}, []string{"stale: revision"}},
		{leasesByTheWall, []string{"a wall clock jumps"}, []string{"keeps it until"}},
		{watchesWithGaps, []string{"another leader"}, []string{"a gap, a repetition"}},
		{everybodyIsRoot, []string{"clients without rights"}, []string{"was served although it had no rights"}},
	} {
		t.Run(string(p.plant), func(t *testing.T) {
			for seed := uint64(1); seed <= 20; seed++ {
				s := script{seed: seed, members: 3, steps: 6, planted: p.plant, only: p.only}
				rec, _ := execute(t, s)
				said := strings.Join(consistency.Check(rec, "").Problems, "\n")
				for _, text := range p.says {
					if strings.Contains(said, text) {
						t.Logf("seed %d: %.300s", seed, said)
						return
					}
				}
				if said != "" {
					t.Logf("seed %d says something else: %.300s", seed, said)
				}
			}
			t.Error("not found in 20 histories")
		})
	}
}
