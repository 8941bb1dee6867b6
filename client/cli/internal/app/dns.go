package app

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// DNSVariable says --dns, to the nodes that dht up starts, too.
const DNSVariable = "DHT_DNS"

// resolvConf is where Go finds out which DNS servers there are. Android has no such file: Go then asks
// its own machine, where nobody answers.
const resolvConf = "/etc/resolv.conf"

// UseDNS makes this process ask the server that --dns names, or where the system names none Termux's.
// It replaces a global of the standard library, before anything else runs: the NATS client and the
// NATS server look names up by that, and take no other.
func (g *Flags) UseDNS() {
	server, err := dnsServer(g.DNS)
	if err != nil {
		if server = termuxDNS(os.ReadFile, os.Getenv("PREFIX")); server == "" {
			return
		}
	}
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: dial}
}

// dnsServer is the host:port of a server given by its address.
func dnsServer(text string) (string, error) {
	if at, err := netip.ParseAddrPort(text); err == nil {
		return at.String(), nil
	}
	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		return "", errors.New("write the address of a DNS server, as in 192.168.1.1")
	}
	return netip.AddrPortFrom(ip, 53).String(), nil
}

// termuxDNS is the first server in the file that Termux has in the place of the system's, which is not
// there; empty where there is none.
func termuxDNS(read func(path string) ([]byte, error), prefix string) string {
	if _, err := read(resolvConf); !errors.Is(err, os.ErrNotExist) || prefix == "" {
		return ""
	}
	text, err := read(filepath.Join(prefix, resolvConf))
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == "nameserver" {
			if server, err := dnsServer(words[1]); err == nil {
				return server
			}
		}
	}
	return ""
}

// NoDNS reports whether nobody has said which server knows names, where Go cannot find it out.
func (g *Flags) NoDNS() bool {
	if runtime.GOOS == "windows" || runtime.GOOS == "darwin" { // there Go asks the system, as other programs do
		return false
	}
	_, err := os.Stat(resolvConf)
	return g.DNS == "" && errors.Is(err, os.ErrNotExist)
}
