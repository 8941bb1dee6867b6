package app

import (
	"errors"
	"os"
	"testing"
)

func TestDNSServer(t *testing.T) {
	for text, want := range map[string]string{"192.168.1.1": "192.168.1.1:53", "127.0.0.1:5353": "127.0.0.1:5353",
		"fd00::1": "[fd00::1]:53", "[fd00::1]": "[fd00::1]:53", "[fd00::1]:54": "[fd00::1]:54", "router": "", "": ""} {
		if got, err := dnsServer(text); got != want || (err == nil) != (want != "") {
			t.Errorf("dnsServer(%q) = %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestTermuxDNS(t *testing.T) {
	const termuxConf = "/termux/etc/resolv.conf"
	for _, test := range []struct {
		files map[string]string
		want  string
	}{
		{map[string]string{termuxConf: "# none\nnameserver\nnameserver 8.8.8.8\nnameserver 8.8.4.4\n"}, "8.8.8.8:53"},
		{map[string]string{termuxConf: "nameserver 8.8.8.8", resolvConf: "nameserver 10.0.0.1"}, ""},
		{nil, ""},
	} {
		read := func(path string) ([]byte, error) {
			if text, exists := test.files[path]; exists {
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
		t.Errorf("got %s, want none, because the system has its own resolv.conf", got)
	}
}
