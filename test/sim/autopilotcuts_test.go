package sim

import (
	"flag"
	"fmt"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
)

var cutStride = flag.Int("sim.cuts", 0, "cut the power under autopilot before every nth disk operation; 0 is a sample")

// procedure is something that autopilot does to the disk of one machine.
type procedure struct {
	name    string
	backups bool
	// prepare brings a fleet to the point at which the procedure is due, and returns the machine.
	prepare func(f *fleet, m []*machine) *machine
	// begin starts the procedure. It is nil if autopilot does that by itself.
	begin func(m *machine)
	// keeps means that the machine's old files must be set aside.
	keeps bool
}

var procedures = []procedure{
	{
		name:    "bootstrap",
		prepare: func(_ *fleet, m []*machine) *machine { return m[0] },
		begin:   func(m *machine) { _ = m.f.insist(m.initEmpty) }, // The power may be cut before the response.
	},
	{name: "join", prepare: func(f *fleet, m []*machine) *machine {
		f.create()
		f.stopWriting()
		f.wipe(m[2])
		return m[2]
	}},
	{name: "set aside", keeps: true, prepare: func(f *fleet, m []*machine) *machine {
		f.create()
		f.stopWriting()
		f.remove(m[2], m[0])
		return m[2]
	}},
	{
		name: "recover", keeps: true,
		prepare: func(f *fleet, m []*machine) *machine {
			f.create()
			f.stopWriting()
			f.wipe(m[0], m[1])
			return m[2]
		},
		begin: func(m *machine) { _ = m.f.insist(m.recoverCluster) },
	},
	{
		name: "restore", backups: true,
		prepare: func(f *fleet, m []*machine) *machine {
			f.create()
			f.stopWriting()
			f.wipe(m...)
			return m[1]
		},
		begin: func(m *machine) { _ = m.f.insist(m.initLatest) },
	},
}

// TestAutopilotPowerCuts cuts a machine's power before a disk operation of each procedure. Afterward the fleet must
// become whole with every acknowledged write, though the operator may have to repeat a command. The sample consists of
// the operations that follow the move of a member's directory, and one other.
func TestAutopilotPowerCuts(t *testing.T) {
	skipIfShort(t)
	for i, p := range procedures {
		t.Run(p.name, func(t *testing.T) {
			flags := fleetFlags{size: 3, backups: p.backups}
			if *cutStride > 0 {
				for n := 1 + i%*cutStride; p.cut(t, flags, n, nthOperation(n)); {
					n += *cutStride
				}
				return
			}
			p.cut(t, flags, i, nthOperation(25+3*i))
			if p.keeps {
				p.cut(t, flags, i+1, afterMove(datadir.AsidePrefix+"*"))
			}
			if p.name == "recover" || p.name == "restore" {
				p.cut(t, flags, i+2, afterMove("member"))
			}
		})
	}
}

// cutPoint selects a disk operation, as in machine.cutBefore.
type cutPoint struct {
	name    string
	selects func(op memfs.Op, name string) bool
}

func nthOperation(n int) cutPoint {
	return cutPoint{fmt.Sprint("operation ", n), func(memfs.Op, string) bool {
		n--
		return n == 0
	}}
}

// afterMove selects the first operation after a directory has durably got a name that matches the pattern.
func afterMove(pattern string) cutPoint {
	moved := false
	return cutPoint{"after the move to " + pattern, func(op memfs.Op, name string) bool {
		if moved {
			return op != memfs.OpSyncDir
		}
		matches, _ := path.Match(pattern, path.Base(name)) // The patterns are valid.
		moved = op == memfs.OpRename && matches
		return false
	}}
}

// cut runs the procedure with a power cut. It returns false if the procedure ends before that point.
func (p procedure) cut(t *testing.T, flags fleetFlags, seed int, at cutPoint) bool {
	var reached atomic.Bool
	flags.encrypted = seed%2 == 1
	t.Run(at.name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, uint64(seed), flags)
			defer f.end()
			f.paused.Store(p.name == "bootstrap")
			m := p.prepare(f, f.all())
			m.cutBefore(func(op memfs.Op, name string) bool {
				reached.Store(reached.Load() || at.selects(op, name))
				return reached.Load()
			})
			f.powerOn(f.listed...)
			if p.begin != nil {
				p.begin(m)
			}
			for end := f.now() + 3*time.Minute; !reached.Load() && !f.isWhole() && f.now() < end; {
				f.wait(observePause)
			}
			if !reached.Load() && *cutStride == 0 {
				t.Error("the procedure has ended before the power cut")
			}
			f.paused.Store(false)
			f.settle()
			f.healsWithoutLoss()
			if p.keeps && len(m.keptClusters(m.disk)) == 0 {
				t.Errorf("%s has not kept its old files", m.name)
			}
		})
	})
	return reached.Load()
}
