package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// socketOwner finds the process that owns the socket with the given addresses, and returns its key in procs.
func socketOwner(local, remote string, procs map[int]int) (int, error) {
	number, err := socketInode(local, remote)
	if err != nil {
		return 0, err
	}
	inode := fmt.Sprintf("socket:[%d]", number)
	for key, pid := range procs {
		dir := fmt.Sprintf("/proc/%d/fd", pid)
		files, err := os.ReadDir(dir)
		if err != nil {
			continue // it has exited
		}
		for _, f := range files {
			if to, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && to == inode {
				return key, nil
			}
		}
	}
	return 0, errNoOwner
}

// diagRequest is a netlink header followed by the kernel's struct inet_diag_req_v2. See sock_diag(7).
type diagRequest struct {
	Header                 unix.NlMsghdr
	Family, Protocol, _, _ uint8
	States                 uint32
	LocalPort, RemotePort  [2]byte // big-endian
	LocalAddr, RemoteAddr  [16]byte
	Interface              uint32
	Cookie                 uint64
}

// diagInodeOffset is the position of idiag_inode in the response, a netlink header followed by
// struct inet_diag_msg.
const diagInodeOffset = unix.NLMSG_HDRLEN + 68

// socketInode asks the kernel for the inode of one TCP socket, which needs no privileges.
//
// /proc/net/tcp has the same information, but reading it formats every socket of the machine,
// including those in TIME_WAIT. On a busy machine that delays each relayed connection until members
// time out and reconnect, which makes the table longer still.
func socketInode(local, remote string) (uint32, error) {
	l, err1 := netip.ParseAddrPort(local)
	r, err2 := netip.ParseAddrPort(remote)
	if err := errors.Join(err1, err2); err != nil {
		return 0, err
	}
	req := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: math.MaxUint32, Cookie: math.MaxUint64}
	req.Header = unix.NlMsghdr{Len: uint32(binary.Size(req)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(req.LocalPort[:], l.Port())
	binary.BigEndian.PutUint16(req.RemotePort[:], r.Port())
	copy(req.LocalAddr[:], l.Addr().Unmap().AsSlice())
	copy(req.RemoteAddr[:], r.Addr().Unmap().AsSlice())

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, fmt.Errorf("opening a sock_diag socket: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "sock_diag")
	defer socket.Close()
	if err := binary.Write(socket, binary.NativeEndian, req); err != nil {
		return 0, err
	}
	resp := make([]byte, 1024)
	n, err := socket.Read(resp)
	if err != nil {
		return 0, err
	}
	if kind := binary.NativeEndian.Uint16(resp[4:]); kind != unix.SOCK_DIAG_BY_FAMILY || n < diagInodeOffset+4 {
		return 0, errNoOwner // the socket has been closed
	}
	return binary.NativeEndian.Uint32(resp[diagInodeOffset:]), nil
}
