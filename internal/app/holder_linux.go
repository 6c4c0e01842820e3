package app

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/prometheus/procfs"
)

// tcpListen is the state of a listening socket in /proc/net/tcp.
const tcpListen = 0x0a

// portHolder finds the process that listens on a TCP port. Only root sees the
// open files of other users.
func portHolder(port string) process {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return process{}
	}
	var sockets []string
	v4, _ := proc.NetTCP() // an IP version may be missing
	v6, _ := proc.NetTCP6()
	for _, s := range slices.Concat(v4, v6) {
		if s.St == tcpListen && strconv.FormatUint(s.LocalPort, 10) == port {
			sockets = append(sockets, fmt.Sprintf("socket:[%d]", s.Inode))
		}
	}
	return holder(sockets...)
}

// fileHolder finds a process that has a file open.
func fileHolder(name string) process {
	name, err := filepath.Abs(name)
	if err != nil {
		return process{}
	}
	if real, err := filepath.EvalSymlinks(name); err == nil {
		name = real
	}
	return holder(name)
}

// holder finds a process that has one of the targets open.
func holder(targets ...string) process {
	all, err := procfs.AllProcs()
	if err != nil || len(targets) == 0 {
		return process{}
	}
	for _, p := range all {
		open, err := p.FileDescriptorTargets()
		if err != nil || !slices.ContainsFunc(open, func(t string) bool { return slices.Contains(targets, t) }) {
			continue
		}
		name, _ := p.Comm() // the process may have exited
		return process{pid: p.PID, name: name}
	}
	return process{}
}
