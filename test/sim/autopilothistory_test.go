package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

// TestAutopilot runs random histories of a fleet. It takes the flags of TestSim that select seeds, sizes and faults.
func TestAutopilot(t *testing.T) {
	first, runs, rounds := uint64(1), 2, 2
	switch {
	case *simSeed > 0:
		first, runs, rounds = *simSeed, 1, defaultSteps
	case *simRuns > 0 || *simTime > 0:
		first, runs, rounds = *simFirst, *simRuns, defaultSteps
	case testing.Short():
		runs, rounds = 1, 2
	}
	if *simSteps > 0 {
		rounds = *simSteps
	}
	start := clock.Real{}.Now()
	for n := 0; n < runs || runs == 0 && (clock.Real{}).Now().Sub(start) < *simTime; n++ {
		seed := first + uint64(n)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			transcript := runFleetHistory(t, seed, rounds)
			if canReplay() {
				t.Log(digest([]string{transcript}))
			}
			if t.Failed() {
				t.Logf("replay: make sim SEED=%d ARGS='%s'", seed, fleetArguments(rounds))
			}
		})
	}
}

// fleetArguments returns the flags that make a seed produce the same history.
func fleetArguments(rounds int) string {
	args := fmt.Sprintf("-run ^TestAutopilot$$ -sim.steps=%d", rounds)
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "sim.members" || f.Name == "sim.faults" {
			args += fmt.Sprintf(" -%s=%q", f.Name, f.Value)
		}
	})
	return args
}

// shortRecoverAfter is the --recover-after of the tests. The flag's minimum is longer, and would only cost time. It
// is still longer than the interval of the backups' heartbeat.
const shortRecoverAfter = 80 * time.Second

func fleetFlagsOf(seed uint64) fleetFlags {
	rng := rand.New(rand.NewPCG(seed, 7))
	half := func() bool { return rng.IntN(2) == 0 }
	flags := fleetFlags{
		size:   []int{1, 3, 5, 3, 3, 5}[seed%6],
		permit: half(), backups: half(), encrypted: half(), fixedURLs: half(),
	}
	flags.backupKey = half() && flags.backups
	flags.identity = half() && flags.backupKey
	if half() {
		flags.recoverAfter = shortRecoverAfter
	}
	if *simMembers > 0 {
		flags.size = *simMembers
	}
	return flags
}

// runFleetHistory runs rounds of faults, and returns the journal. The first round strikes while the first cluster is
// created.
func runFleetHistory(t *testing.T, seed uint64, rounds int) (transcript string) {
	if canReplay() {
		stop := seedScheduler(t, seed)
		defer stop()
	}
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, seed, fleetFlagsOf(seed))
		defer f.end()
		f.powerOn(f.listed...)
		if f.rng.IntN(3) > 0 {
			f.wait(time.Second)
			f.commandAtOnce()
			f.settle()
		}
		for round := 0; round < rounds && !f.hasProblems(); round++ {
			for range 1 + f.rng.IntN(5) {
				f.awaitMoment()
				f.injectFault()
			}
			f.awaitMoment()
			if f.rng.IntN(3) > 0 || round == rounds-1 {
				f.settle()
			}
		}
		transcript = f.c.journal.newest(journalLines)
		f.mu.Lock()
		defer f.mu.Unlock()
		t.Logf("%v, %d clusters, %d members, %d writes",
			f.now().Round(time.Second), len(f.clusters), len(f.owners), len(f.acks))
	})
	return transcript
}

// awaitMoment waits for a random time. Often that ends just after one of autopilot's steps, because the states between
// two steps would otherwise rarely be hit.
func (f *fleet) awaitMoment() {
	steps := func() int {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.actions
	}
	switch n := f.rng.IntN(20); {
	case n < 4:
	case n < 14:
		goal := steps() + 1 + f.rng.IntN(3)
		f.c.until(20*time.Second, func() bool { return steps() >= goal })
		f.wait(f.upTo(300 * time.Millisecond))
	case n < 19:
		f.wait(f.upTo(20 * time.Second))
	default:
		f.wait(f.upTo(f.recoverAfter + 40*time.Second))
	}
}

func (f *fleet) upTo(d time.Duration) time.Duration { return time.Duration(f.rng.Int64N(int64(d))) }

// shuffled returns the machines in a random order.
func (f *fleet) shuffled(machines []*machine) []*machine {
	machines = slices.Clone(machines)
	f.rng.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
	return machines
}

// several returns at least one random machine, and possibly all.
func (f *fleet) several() []*machine {
	all := f.shuffled(f.all())
	return all[:1+f.rng.IntN(len(all))]
}

func (f *fleet) one() *machine { return pick(f.rng, f.all()) }

// mostlyPowerOn switches most of the machines on, and leaves the others to a later step.
func (f *fleet) mostlyPowerOn(machines ...*machine) {
	for _, m := range machines {
		if f.rng.IntN(6) > 0 {
			f.powerOn(m)
		}
	}
}

type fleetFault struct {
	name   string
	weight int
	inject func(*fleet)
}

// restarting returns a fault that changes several machines and then switches most of them on.
func restarting(change func(*fleet, ...*machine)) func(*fleet) {
	return func(f *fleet) {
		machines := f.several()
		change(f, machines...)
		f.mostlyPowerOn(machines...)
	}
}

var fleetFaults = []fleetFault{
	{"wipe", 5, restarting((*fleet).wipe)},
	{"unmount", 5, restarting((*fleet).unmountOrWipe)},
	{"remount", 6, restarting((*fleet).remount)},
	{"power cut", 3, restarting((*fleet).powerOff)},
	{"restart", 1, restarting((*fleet).shutDown)},
	{"swap addresses", 2, restarting((*fleet).rotateAddresses)},
	{"new addresses", 1, restarting((*fleet).moveAndTell)},
	{"power cut at an operation", 3, (*fleet).cutSoon},
	{"damage", 2, (*fleet).damageOne},
	{"full disk", 1, func(f *fleet) { f.fillDisk(f.one()) }},
	{"rollback", 1, (*fleet).rollBackMinority},
	{"partition", 4, (*fleet).partitionAtRandom},
	{"freeze", 2, (*fleet).freezeOne},
	{"bucket", 2, (*fleet).disturbBucket},
	{"resize", 2, (*fleet).resize},
	{"tell", 2, func(f *fleet) { f.tell(f.several()...) }},
	{"commands", 6, (*fleet).commandAtOnce},
	{"calm", 3, (*fleet).calm},
}

func (f *fleet) injectFault() {
	var choices []fleetFault
	for _, fault := range fleetFaults {
		if *simFaults == "" || slices.Contains(strings.Split(*simFaults, ","), fault.name) {
			choices = append(choices, slices.Repeat([]fleetFault{fault}, fault.weight)...)
		}
	}
	pick(f.rng, choices).inject(f)
}

func (f *fleet) isRelisted() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.relisted
}

// unmountOrWipe keeps volumes from outlasting a change of the list, because autopilot is not safe from those.
func (f *fleet) unmountOrWipe(machines ...*machine) {
	if f.isRelisted() {
		f.wipe(machines...)
		return
	}
	f.unmount(machines...)
}

func (f *fleet) moveAndTell(machines ...*machine) {
	f.move(machines...)
	f.tell(f.several()...)
}

func (f *fleet) cutSoon() {
	m, left := f.one(), 1+f.rng.IntN(80)
	m.cutBefore(func(memfs.Op, string) bool {
		left--
		return left == 0
	})
}

// damageOne damages a raft log.
func (f *fleet) damageOne() {
	m := f.one()
	f.damageLog(m)
	f.mostlyPowerOn(m)
}

// rollBackMinority rolls back disks while nothing else goes wrong. Together with other faults, a rolled-back disk can
// lose writes, because it votes until the leader notices.
func (f *fleet) rollBackMinority() {
	f.settle()
	machines := f.shuffled(f.listed)[:len(f.listed)/2]
	for _, m := range machines {
		copied := m.copyVolume()
		f.wait(3*time.Second + f.upTo(10*time.Second))
		m.mount(copied)
		f.event("the disk of %s is rolled back", m.name)
		f.powerOn(m)
		f.wait(2 * time.Second)
		f.settle()
	}
}

func (f *fleet) partitionAtRandom() {
	fault := pick(f.rng, []linkFault{{swallowed: true}, {shut: true}, {filtered: true}})
	f.disturb(fault, f.rng.IntN(2) == 0, f.several()...)
}

func (f *fleet) freezeOne() {
	m := f.one()
	if m.running() == nil {
		return
	}
	f.event("%s is frozen", m.name)
	m.halt()
	if f.rng.IntN(2) == 0 {
		f.awaitMoment()
		f.event("%s is thawed", m.name)
		m.goOn()
	}
}

func (f *fleet) disturbBucket() {
	switch {
	case f.bucket == nil:
	case f.rng.IntN(3) == 0:
		f.event("the bucket is slow")
		f.bucket.slow(f.upTo(3 * time.Second))
	default:
		f.event("the bucket is unreachable")
		f.bucket.set(true)
	}
}

// resize changes the size of the list, or replaces machines in it. The new list keeps a voter, as autopilot requires.
func (f *fleet) resize() {
	if f.isRelisted() {
		return
	}
	size := pick(f.rng, []int{1, 3, 3, 5})
	machines := f.shuffled(f.listed)
	machines = machines[:1+f.rng.IntN(min(size, len(machines)))]
	var added []*machine
	for range size - len(machines) {
		added = append(added, f.addMachine())
	}
	f.relist(append(machines, added...))
	f.tell(added...)
	f.tell(f.several()...)
	f.mostlyPowerOn(added...)
}

// commandAtOnce sends every command that creates a cluster to several machines at the same time.
func (f *fleet) commandAtOnce() {
	for _, m := range f.several() {
		delay := f.upTo(5 * time.Millisecond)
		f.c.ending.Go(func() {
			f.wait(delay)
			err := m.initCluster("")
			if err != nil {
				err = m.initCluster("latest")
			}
			if err != nil {
				_ = m.recoverCluster() // The journal has the result.
			}
		})
	}
}
