package needs

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
)

// Resolver returns a resolver that calls answer for the IPv4 addresses of any name that is not in the hosts file.
// answer may block. If it returns none, the name has no address.
func Resolver(answer func() []string) *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerQuery(server, answer)
		return client, nil
	}}
}

// answerQuery answers one DNS query on a stream.
func answerQuery(conn net.Conn, answer func() []string) {
	const headerSize, typeA = 12, 1
	defer conn.Close()

	var size uint16
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	query := make([]byte, size)
	if _, err := io.ReadFull(conn, query); err != nil {
		return
	}

	end := headerSize // the name follows, in labels that begin with their length
	for query[end] != 0 {
		end += 1 + int(query[end])
	}
	// The 5 bytes after the labels are the name's final zero, and two bytes each for the type and the class.
	reply := query[:end+5]
	var ips []string
	if reply[end+2] == typeA {
		ips = answer()
	}

	// The header after the ID: the flags of an authoritative answer, and the counts of one question and its answers.
	copy(reply[2:], []byte{0x85, 0x80, 0, 1, 0, byte(len(ips)), 0, 0, 0, 0})
	for _, ip := range ips {
		// A pointer to the question's name, type A, class IN, a TTL of 60 s, and the length of the address.
		reply = append(reply, 0xc0, headerSize, 0, typeA, 0, 1, 0, 0, 0, 60, 0, 4)
		reply = append(reply, netip.MustParseAddr(ip).AsSlice()...)
	}
	_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
}
