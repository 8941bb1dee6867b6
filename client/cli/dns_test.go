package cli

import (
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
)

func TestDNSServer(t *testing.T) {
	for text, want := range map[string]string{"192.168.1.1": "192.168.1.1:53", "127.0.0.1:5353": "127.0.0.1:5353",
		"fd00::1": "[fd00::1]:53", "[fd00::1]": "[fd00::1]:53", "[fd00::1]:54": "[fd00::1]:54", "router": "", "": ""} {
		if got, err := dnsServer(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q is %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestTermuxDNS(t *testing.T) {
	const theirs = "/termux/etc/resolv.conf"
	for _, test := range []struct {
		files map[string]string
		want  string
	}{
		{map[string]string{theirs: "# none\nnameserver\nnameserver 8.8.8.8\nnameserver 8.8.4.4\n"}, "8.8.8.8:53"},
		{map[string]string{theirs: "nameserver 8.8.8.8", resolvConf: "nameserver 10.0.0.1"}, ""},
		{nil, ""},
	} {
		read := func(path string) ([]byte, error) {
			if text, there := test.files[path]; there {
				return []byte(text), nil
			}
			return nil, os.ErrNotExist
		}
		if got := termuxDNS(read, "/termux"); got != test.want {
			t.Errorf("%v: %q, want %q", test.files, got, test.want)
		}
	}
	unreadable := func(string) ([]byte, error) { return nil, errors.New("no") }
	if got := termuxDNS(unreadable, "/termux"); got != "" {
		t.Errorf("the system has a file, and %s is asked", got)
	}
}

// TestUseDNS asks a DNS server that knows one address for every name.
func TestUseDNS(t *testing.T) {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var answering sync.WaitGroup
	answering.Go(func() { answerDNS(server) })
	before := net.DefaultResolver
	t.Cleanup(func() {
		net.DefaultResolver = before
		server.Close()
		answering.Wait()
	})
	var out, errs strings.Builder
	if Run(t.Context(), []string{"rules", "--dns", server.LocalAddr().String()}, nil, &out, &errs) != ExitOK {
		t.Fatal(errs.String())
	}
	addrs, err := net.LookupHost("node.dht.example")
	if err != nil || len(addrs) != 1 || addrs[0] != "192.0.2.7" {
		t.Errorf("it is at %v, %v", addrs, err)
	}
}

// answerDNS answers 192.0.2.7 to who asks for an IPv4 address, else nothing, until the server is closed.
func answerDNS(server net.PacketConn) {
	buffer := make([]byte, 1500)
	for {
		n, from, err := server.ReadFrom(buffer)
		if err != nil {
			return
		}
		end := 12 // of the header; the question's name follows, in labels that begin with their length
		for end < n && buffer[end] != 0 {
			end += 1 + int(buffer[end])
		}
		end += 5
		reply := append([]byte{}, buffer[:end]...)
		copy(reply[2:], []byte{0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}) // an answer; one question, no records
		if reply[end-3] == 1 {                                      // type A
			reply[7] = 1
			reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 7)
		}
		_, _ = server.WriteTo(reply, from)
	}
}
