package sameuser

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"unsafe"
)

// The kernel's list of all sockets, net.inet.tcp.pcblist_n, would show root's too. But since macOS 27 it has only those
// of the calling process, so it would pass the self-test and then refuse every client.
func methods() []method { return []method{searchProcesses} }

// The calls of proc_info, on which libproc is built, and their flavors; see xnu's bsd/sys/proc_info.h.
const (
	callListPIDs, onlyUID      = 1, 4
	callPIDInfo, listFDs       = 2, 1
	callFDInfo, flavorOfSocket = 3, 3

	pidSize, fdSize = 4, 8 // a proc_fdinfo has the descriptor, and then its type
	typeSocket      = 2
)

// The layout of socket_fdinfo.
const (
	socketSize       = 792
	kindOffset       = 256
	remotePortOffset = 264
	localPortOffset  = 268
	flagsOffset      = 288
	remoteOffset     = 296
	localOffset      = 312

	kindTCP, flagIPv4 = 2, 1
)

// searchProcesses examines the sockets of this user's processes. The kernel lists the newest process first.
func searchProcesses(server, client netip.AddrPort) error {
	pids, err := procList(callListPIDs, onlyUID, uint32(os.Geteuid()))
	if err != nil {
		return fmt.Errorf("list processes: %w", err)
	}

	socket := make([]byte, socketSize)
	for entry := range slices.Chunk(pids, pidSize) {
		pid := binary.NativeEndian.Uint32(entry)
		fds, _ := procList(callPIDInfo, pid, listFDs) // the process may have exited
		for fd := range slices.Chunk(fds, fdSize) {
			if binary.NativeEndian.Uint32(fd[4:]) != typeSocket {
				continue
			}
			_, err := procInfo(callFDInfo, pid, flavorOfSocket, binary.NativeEndian.Uint32(fd), socket)
			if err == nil && connects(socket, server, client) {
				return nil
			}
		}
	}
	return errNoSocket
}

// connects reports whether a socket_fdinfo describes a TCP socket from client to server.
func connects(socket []byte, server, client netip.AddrPort) bool {
	at := func(ipOffset, portOffset int) netip.AddrPort {
		ip := socket[ipOffset : ipOffset+16]
		if socket[flagsOffset]&flagIPv4 != 0 {
			ip = ip[12:]
		}
		return endpoint(ip, binary.BigEndian.Uint16(socket[portOffset:]))
	}
	isTCP := binary.NativeEndian.Uint32(socket[kindOffset:]) == kindTCP
	return isTCP && at(localOffset, localPortOffset) == client && at(remoteOffset, remotePortOffset) == server
}

// procList returns a list of any length. Without a buffer, the kernel returns a size that leaves room for growth.
func procList(call, id, flavor uint32) ([]byte, error) {
	size, err := procInfo(call, id, flavor, 0, nil)
	if err != nil {
		return nil, err
	}
	list := make([]byte, size)
	size, err = procInfo(call, id, flavor, 0, list)
	return list[:size], err
}

// procInfo makes the system call directly, because libproc would need cgo.
func procInfo(call, id, flavor, arg uint32, buffer []byte) (size int, err error) {
	n, _, errno := syscall.Syscall6(syscall.SYS_PROC_INFO, uintptr(call), uintptr(id), uintptr(flavor), uintptr(arg),
		uintptr(unsafe.Pointer(unsafe.SliceData(buffer))), uintptr(len(buffer)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
