package sim

import (
	"path"
	"slices"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// The methods in this file change a fleet's disks, addresses and lists. Those that change a disk or an address leave
// the machine switched off.

func (m *machine) dirs() datadir.Dirs { return datadir.Of(dataDir, "") }

// mount replaces the machine's volume, and returns the previous one.
func (m *machine) mount(v *dataVolume) (previous *dataVolume) {
	m.f.powerOff(m)
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	previous = m.volume
	m.volume, m.disk = v, v.mem
	return previous
}

// wipe destroys the disks of the machines.
func (f *fleet) wipe(machines ...*machine) {
	for _, m := range machines {
		m.mount(newDataVolume(memfs.NewMem()))
		f.event("%s loses its disk", m.name)
	}
}

// unmount leaves the machines with empty directories, until remount brings their volumes back.
func (f *fleet) unmount(machines ...*machine) {
	for _, m := range machines {
		m.hidden = append(m.hidden, m.mount(newDataVolume(memfs.NewMem())))
		f.event("the volume of %s vanishes", m.name)
	}
}

// remount exchanges each machine's volume for the one that has been hidden for the longest time.
func (f *fleet) remount(machines ...*machine) {
	for _, m := range machines {
		if len(m.hidden) == 0 {
			continue
		}
		back := m.hidden[0]
		m.hidden = append(m.hidden[1:], m.mount(back))
		f.event("a volume of %s returns, with cluster %s", m.name, back.cluster)
		f.mu.Lock()
		f.committers, f.remounted = nil, f.now()
		f.mu.Unlock()
	}
}

// copyVolume returns a copy of the machine's volume, as a storage system would make it while the member runs.
func (m *machine) copyVolume() *dataVolume {
	m.f.mu.Lock()
	defer m.f.mu.Unlock()
	copied := *m.volume
	copied.mem, copied.served = m.disk.CrashClone(memfs.CrashKeep, 0), slices.Clone(m.volume.served)
	return &copied
}

// tamper changes the files of a machine.
func (f *fleet) tamper(m *machine, what string, change func()) {
	f.powerOff(m)
	f.event("%s: %s", m.name, what)
	change()
	f.mu.Lock()
	defer f.mu.Unlock()
	m.disk = m.disk.CrashClone(memfs.CrashKeep, 0)
	m.volume.mem, m.volume.served, m.volume.durable = m.disk, nil, 0
}

// damageLog corrupts a record near the start of the newest file of a machine's raft log, if it has one.
func (f *fleet) damageLog(m *machine) {
	f.tamper(m, "its raft log is damaged", func() {
		var newest []wal.Record
		_, _ = wal.Verify(m.disk, m.dirs().WAL, func(r wal.Record) error { // The log may be damaged already.
			if len(newest) > 0 && newest[0].File != r.File {
				newest = nil
			}
			newest = append(newest, r)
			return nil
		})
		// Damage at the end of a log cannot be told from an interrupted write.
		if len(newest) > 10 {
			must(f.t, m.disk.Corrupt(path.Join(m.dirs().WAL, newest[2].File), newest[2].Offset+11, 1))
		}
	})
}

// removeDir removes one of the directories of a machine.
func (f *fleet) removeDir(m *machine, dir string) {
	f.tamper(m, dir+" is removed", func() { must(f.t, m.disk.RemoveAll(dir)) })
}

// partition drops all traffic between the given machines and the others.
func (f *fleet) partition(side ...*machine) {
	f.disturb(linkFault{swallowed: true}, true, side...)
}

// disturb applies a fault to the links from the given machines to the others, and optionally to those that lead back.
func (f *fleet) disturb(fault linkFault, bothWays bool, side ...*machine) {
	var links []link
	for _, from := range side {
		for _, to := range f.all() {
			if slices.Contains(side, to) {
				continue
			}
			links = append(links, link{from.place, to.place})
			if bothWays {
				links = append(links, link{to.place, from.place})
			}
		}
	}
	f.event("the links from %s have %+v; both ways: %v", namesOf(side), fault, bothWays)
	f.c.net.change(fault, links...)
}

func namesOf(machines []*machine) string {
	var names []string
	for _, m := range machines {
		names = append(names, m.name)
	}
	return strings.Join(names, ",")
}

// rotateAddresses gives each of the machines the address of the next one.
func (f *fleet) rotateAddresses(machines ...*machine) {
	f.powerOff(machines...)
	f.event("%s exchange their addresses", namesOf(machines))
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, m := range machines[1:] {
		m.place, machines[i].place = machines[i].place, m.place
	}
}

// move gives the machines new addresses. No machine is told yet.
func (f *fleet) move(machines ...*machine) {
	f.powerOff(machines...)
	f.event("%s get new addresses", namesOf(machines))
	f.mu.Lock()
	for _, m := range machines {
		m.place = f.places
		f.places++
	}
	f.mu.Unlock()
	f.relist(f.listed)
}

// relist changes the machines that the operator wants in the cluster. No machine is told yet.
func (f *fleet) relist(machines []*machine) {
	f.event("the operator wants %s", namesOf(machines))
	f.listed = slices.Clone(machines)
	for _, m := range f.all() {
		m.hidden = nil // Autopilot is not safe from volumes that are older than the list.
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.relisted, f.minSize = true, min(f.minSize, len(machines))
}

// tell gives the machines the current list.
func (f *fleet) tell(machines ...*machine) {
	var urls []string
	for _, m := range f.listed {
		urls = append(urls, m.url())
	}
	slices.Sort(urls)
	for _, m := range machines {
		if slices.Equal(m.peers, urls) {
			continue
		}
		f.event("%s gets the list %v", m.name, urls)
		f.mu.Lock()
		m.peers = urls
		f.mu.Unlock()
		must(f.t, vfs.WriteFile(m.settings, peersFile+".tmp", []byte(strings.Join(urls, ","))))
		must(f.t, m.settings.Rename(peersFile+".tmp", peersFile))
	}
}

// retire switches a machine off for good.
func (f *fleet) retire(m *machine) {
	f.powerOff(m)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.machines = slices.DeleteFunc(f.machines, func(other *machine) bool { return other == m })
}

// fillDisk makes a machine unable to store anything new, until calm is called.
func (f *fleet) fillDisk(m *machine) {
	f.event("the disk of %s is full", m.name)
	m.disk.KeepFull(func(string) bool { return true })
}

// calm ends all faults, gives every machine the list and switches it on.
func (f *fleet) calm() {
	f.event("the faults end")
	f.c.net.heal()
	if f.bucket != nil {
		f.bucket.set(false)
		f.bucket.slow(0)
	}
	for _, m := range f.all() {
		m.goOn()
		m.disk.OnOp(nil)
		m.disk.KeepFull(nil)
	}
	f.tell(f.all()...)
	f.powerOn(f.all()...)
}
