package sameuser

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// methods returns the quickest method first. Sandboxes and small kernels lack sock_diag, and Android denies /proc/net
// too.
func methods() (list []method) {
	if !looksLikeOtherUsers() {
		list = append(list, querySocket, searchTables)
	}
	if mayCopyDescriptors() {
		list = append(list, searchProcesses)
	}
	return list
}

// looksLikeOtherUsers reports whether this process has the ID that its user namespace shows for all unmapped users.
func looksLikeOtherUsers() bool {
	overflow, _ := os.ReadFile("/proc/sys/kernel/overflowuid")
	ranges, err := os.ReadFile("/proc/self/uid_map")
	mapsAll := err != nil || strings.Contains(string(ranges), "4294967295")
	return !mapsAll && strings.TrimSpace(string(overflow)) == strconv.Itoa(os.Geteuid())
}

// checkOwner judges a socket. One that has been closed has no inode, and the kernel may report it as root's.
func checkOwner(uid uint32, inode uint64) error {
	switch {
	case inode == 0:
		return ErrClosed
	case uid != 0 && uid != uint32(os.Geteuid()):
		return ErrOtherUser
	}
	return nil
}

// The structures of sock_diag(7). The ports and addresses are in network byte order.
type (
	diagID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [6]byte
		ID               diagID
	}
	diagReply struct {
		Header        unix.NlMsghdr
		Family, State uint8
		_             [2]byte
		ID            diagID
		_             [3]uint32
		UID, Inode    uint32
	}
)

func newDiagRequest(server, client netip.AddrPort) diagRequest {
	const anyCookie = ^uint64(0)
	r := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, ID: diagID{Cookie: anyCookie}}
	r.Header = unix.NlMsghdr{Len: uint32(binary.Size(r)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if client.Addr().Is6() {
		r.Family = unix.AF_INET6
	}

	binary.BigEndian.PutUint16(r.ID.LocalPort[:], client.Port())
	binary.BigEndian.PutUint16(r.ID.RemotePort[:], server.Port())
	copy(r.ID.Local[:], client.Addr().AsSlice())
	copy(r.ID.Remote[:], server.Addr().AsSlice())
	return r
}

// querySocket requests the one socket from the kernel.
func querySocket(server, client netip.AddrPort) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return fmt.Errorf("open sock_diag: %w", err)
	}
	defer unix.Close(fd)

	// Encoding and decoding cannot fail, because the structures have a fixed size.
	request, _ := binary.Append(nil, binary.NativeEndian, newDiagRequest(server, client))
	if _, err := unix.Write(fd, request); err != nil {
		return fmt.Errorf("query sock_diag: %w", err)
	}
	// The kernel has replied during the write. A sandbox that never replies must not block the start.
	message := make([]byte, 1024)
	if _, _, err := unix.Recvfrom(fd, message, unix.MSG_DONTWAIT); err != nil {
		return fmt.Errorf("read from sock_diag: %w", err)
	}
	var reply diagReply
	_, _ = binary.Decode(message, binary.NativeEndian, &reply)

	// If the connection is gone, the kernel reports a listener on the client's port, which may be anybody's.
	if reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY || reply.State == unix.BPF_TCP_LISTEN {
		return ErrClosed
	}
	return checkOwner(reply.UID, uint64(reply.Inode))
}

// searchTables reads the lists of all TCP sockets; see proc_net(5).
func searchTables(server, client netip.AddrPort) error {
	const localField, remoteField, uidField, inodeField = 1, 2, 7, 9
	for _, path := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		table, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel may lack IPv6
			return err
		}

		for line := range strings.Lines(string(table)) {
			f := strings.Fields(line)
			isRow := len(f) > inodeField
			if !isRow || parseEndpoint(f[localField]) != client || parseEndpoint(f[remoteField]) != server {
				continue
			}
			uid, err := strconv.ParseUint(f[uidField], 10, 32)
			inode, _ := strconv.ParseUint(f[inodeField], 10, 64)
			if err == nil && inode != 0 { // an earlier connection with these addresses may still be listed
				return checkOwner(uint32(uid), inode)
			}
		}
	}
	return ErrClosed
}

// parseEndpoint parses an address such as 0100007F:1CE9, whose IP consists of 32-bit words in the machine's byte order.
func parseEndpoint(text string) netip.AddrPort {
	words, hexPort, _ := strings.Cut(text, ":")
	var ip []byte
	for ; len(words) >= 8; words = words[8:] {
		word, _ := strconv.ParseUint(words[:8], 16, 32)
		ip = binary.NativeEndian.AppendUint32(ip, uint32(word))
	}
	port, _ := strconv.ParseUint(hexPort, 16, 16)
	return endpoint(ip, uint16(port))
}

// searchProcesses examines the sockets of the processes that this one may debug.
func searchProcesses(server, client netip.AddrPort) error {
	return searchProcess("[0-9]*", server, client)
}

// searchProcess examines the processes whose ID matches a pattern.
func searchProcess(pid string, server, client netip.AddrPort) error {
	paths, _ := filepath.Glob("/proc/" + pid + "/fd/*") // the pattern is valid
	for _, path := range paths {
		if target, _ := os.Readlink(path); !strings.HasPrefix(target, "socket:") {
			continue
		}
		if err := checkDescriptor(path, server, client); !errors.Is(err, errNoSocket) {
			return err
		}
	}
	return errNoSocket
}

// checkDescriptor returns errNoSocket unless path, which is /proc/PID/fd/N, is a TCP socket from client to server.
func checkDescriptor(path string, server, client netip.AddrPort) error {
	var pid, number int
	_, _ = fmt.Sscanf(path, "/proc/%d/fd/%d", &pid, &number) // no process has the ID 0
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return errNoSocket
	}
	defer unix.Close(process)

	fd, err := unix.PidfdGetfd(process, number, 0)
	if err != nil {
		return errNoSocket
	}
	defer unix.Close(fd)

	// A call that fails returns a zero value, which does not match.
	kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	local, _ := unix.Getsockname(fd)
	remote, _ := unix.Getpeername(fd)
	if kind != unix.SOCK_STREAM || fromSockaddr(local) != client || fromSockaddr(remote) != server {
		return errNoSocket
	}
	var stat unix.Stat_t
	_ = unix.Fstat(fd, &stat) // a failure leaves no inode
	return checkOwner(stat.Uid, stat.Ino)
}

func fromSockaddr(addr unix.Sockaddr) netip.AddrPort {
	switch addr := addr.(type) {
	case *unix.SockaddrInet4:
		return endpoint(addr.Addr[:], uint16(addr.Port))
	case *unix.SockaddrInet6:
		return endpoint(addr.Addr[:], uint16(addr.Port))
	}
	return netip.AddrPort{}
}

// mayCopyDescriptors reports whether pidfd_getfd is safe to call, and reaches all processes of this user.
func mayCopyDescriptors() bool {
	var system unix.Utsname
	_ = unix.Uname(&system) // cannot fail
	scope, _ := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope")
	return allowsCopying(unix.ByteSliceToString(system.Release[:]), string(scope))
}

// allowsCopying judges a kernel. Before version 12, Android kills a process for calling pidfd_getfd; a phone with Linux
// 5.10 has at least that version. Yama limits the call to descendants, which the self-test would not notice.
func allowsCopying(release, yamaScope string) bool {
	var major, minor int
	_, _ = fmt.Sscanf(release, "%d.%d", &major, &minor)
	isRecent := slices.Compare([]int{major, minor}, []int{5, 10}) >= 0
	return isRecent && (yamaScope == "" || yamaScope == "0\n")
}
