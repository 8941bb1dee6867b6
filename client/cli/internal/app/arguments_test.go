package app

import (
	"errors"
	"path"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestCommandLine_SelectsTheSameCluster(t *testing.T) {
	const first, second = "nats://first.cluster.example.com:4222", "nats://second.cluster.example.com:4222"
	t.Setenv("DHT_CONFIG", "")
	t.Setenv(DNSVariable, "")
	for _, tt := range []struct{ args, want string }{
		{"--server nats://ada:secret@host", "-s nats://host"},
		{"--server=" + first + "," + second, "-s " + first + "," + second},
		{"-s " + first + "," + second, "-s " + first + "," + second},
		{"--server nats://ada:se,c/r@et@host,nats://ada:secret@other", "-s nats://host,nats://other"},
		{"--server ada:se,cret@host", "-s host"},
		{"--tcp host:7401 --dns 10.0.0.1", "--tcp host:7401 --dns 10.0.0.1"},
	} {
		a := App{Arguments: strings.Fields(tt.args)}
		flags := pflag.NewFlagSet("dht", pflag.ContinueOnError)
		a.Register(flags)
		if err := flags.Parse(a.Arguments); err != nil {
			t.Fatal(err)
		}

		if got := a.ErrorText(errors.New(a.CommandLine("dht drain mac"))); !strings.HasSuffix(got, " "+tt.want+" drain mac") {
			t.Errorf("%s: got %q, want the flags %q", tt.args, got, tt.want)
		}
		if got := a.LocalCommandLine("dht node"); strings.Contains(got, "-") {
			t.Errorf("%s: got %q, want no flags", tt.args, got)
		}
	}
}

func TestCommandLine_RepeatsVariables(t *testing.T) {
	t.Setenv(urlVariable, "nats://ada:secret@host")
	if got := new(App).CommandLine("dht drain mac"); !strings.HasSuffix(got, " -s nats://host drain mac") {
		t.Errorf("got %q, want the server of %s", got, urlVariable)
	}
}

func TestErrorText_CutsPartsOfAnArgument(t *testing.T) {
	const arg = "first\nabc//defghijklmnopqrstuvwxyz0123456789\nconnection refused"
	a := &App{Arguments: []string{arg}}
	for message, want := range map[string]string{
		"open " + path.Clean(arg) + ": no such file": "open first…: no such file",
		"unknown host " + path.Base(arg):             "unknown host …",
		"put first: connection refused":              "put first: connection refused",
	} {
		if got := a.ErrorText(errors.New(message)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
