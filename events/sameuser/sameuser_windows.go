package sameuser

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"unsafe"

	"golang.org/x/sys/windows"
)

func methods() []method {
	getTable := windows.NewLazySystemDLL("iphlpapi.dll").NewProc("GetExtendedTcpTable")
	if getTable.Find() != nil {
		return nil
	}
	return []method{func(server, client netip.AddrPort) error { return searchTable(getTable, server, client) }}
}

// rowLayout has the sizes and offsets of MIB_TCPROW_OWNER_PID or MIB_TCP6ROW_OWNER_PID.
type rowLayout struct{ family, size, ipSize, local, localPort, remote, remotePort, pid int }

func layoutOf(addr netip.Addr) rowLayout {
	if addr.Is4() {
		return rowLayout{family: windows.AF_INET, size: 24, ipSize: 4,
			local: 4, localPort: 8, remote: 12, remotePort: 16, pid: 20}
	}
	return rowLayout{family: windows.AF_INET6, size: 56, ipSize: 16,
		local: 0, localPort: 20, remote: 24, remotePort: 44, pid: 52}
}

// searchTable finds the client's process in the list of all TCP connections.
func searchTable(getTable *windows.LazyProc, server, client netip.AddrPort) error {
	l := layoutOf(client.Addr())
	rows, err := readTable(getTable, l)
	if err != nil {
		return fmt.Errorf("list TCP connections: %w", err)
	}

	for row := range slices.Chunk(rows, l.size) {
		local := endpoint(row[l.local:][:l.ipSize], binary.BigEndian.Uint16(row[l.localPort:]))
		remote := endpoint(row[l.remote:][:l.ipSize], binary.BigEndian.Uint16(row[l.remotePort:]))
		pid := binary.NativeEndian.Uint32(row[l.pid:]) // 0 once the connection is closed
		if local == client && remote == server && pid != 0 {
			return checkProcess(pid)
		}
	}
	return errNoSocket
}

// readTable returns the rows of the table.
func readTable(getTable *windows.LazyProc, l rowLayout) ([]byte, error) {
	const connectionsWithPIDs = 4 // TCP_TABLE_OWNER_PID_CONNECTIONS
	// A call that fails sets size to what it needs. Double that, because the table may grow before the next call.
	for size := uint32(16 << 10); ; size *= 2 {
		table := make([]byte, size)
		status, _, _ := getTable.Call(uintptr(unsafe.Pointer(&table[0])), uintptr(unsafe.Pointer(&size)), 0,
			uintptr(l.family), connectionsWithPIDs, 0)
		if status == 0 {
			return table[4:][:int(binary.NativeEndian.Uint32(table))*l.size], nil
		}
		if err := windows.Errno(status); err != windows.ERROR_INSUFFICIENT_BUFFER {
			return nil, err
		}
	}
}

// checkProcess returns nil if a process runs as this user. Another user's process usually cannot be opened.
func checkProcess(pid uint32) error {
	process, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, pid)
	if err != nil {
		return errNoSocket
	}
	defer windows.CloseHandle(process)

	var token windows.Token
	if err := windows.OpenProcessToken(process, windows.TOKEN_QUERY, &token); err != nil {
		return errNoSocket
	}
	defer token.Close()

	theirs, err := token.GetTokenUser()
	if err != nil {
		return fmt.Errorf("read the user of process %d: %w", pid, err)
	}
	ours, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return fmt.Errorf("read the user of this process: %w", err)
	}
	if !theirs.User.Sid.Equals(ours.User.Sid) {
		return ErrOtherUser
	}
	return nil
}
