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

// DNSVariable is the environment variable that sets --dns. dht up passes it to its nodes.
const DNSVariable = "DHT_DNS"

// resolvConf is where Go finds the DNS servers. Android has no such file, so Go queries localhost, which does not
// respond.
const resolvConf = "/etc/resolv.conf"

// UseDNS makes this process use the DNS server given with --dns. Without that flag, it uses the server of Termux, the
// terminal app for Android, if Go has no other. It replaces [net.DefaultResolver], because the NATS client and server
// accept no other resolver. It must therefore be called before any lookup starts.
func (g *Flags) UseDNS() {
	server, err := dnsServer(g.DNS)
	if err != nil {
		server = termuxDNS(os.ReadFile, os.Getenv("PREFIX"))
		if server == "" || hasSystemResolver {
			return
		}
	}

	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: dial}
}

// dnsServer parses an IP address with an optional port, and returns it as host:port.
func dnsServer(text string) (string, error) {
	if at, err := netip.ParseAddrPort(text); err == nil {
		return at.String(), nil
	}
	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		return "", errors.New("use the IP address of a DNS server, such as 192.168.1.1")
	}
	return netip.AddrPortFrom(ip, 53).String(), nil
}

// termuxDNS returns the first server in the resolv.conf of Termux, whose files are below prefix. It returns "" if there
// is none, or if the system has its own resolv.conf.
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

// NoDNS reports whether neither --dns nor the system configures a DNS server.
func (g *Flags) NoDNS() bool {
	// Go uses the system's resolver on these.
	if runtime.GOOS == "windows" || runtime.GOOS == "darwin" || (runtime.GOOS == "android" && hasSystemResolver) {
		return false
	}
	_, err := os.Stat(resolvConf)
	return g.DNS == "" && errors.Is(err, os.ErrNotExist)
}
