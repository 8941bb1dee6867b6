package upcmd

import (
	"testing"

	"dht/events"
)

func TestWillRedial(t *testing.T) {
	list := []process{{name: "linux", command: "dht node linux"}, {name: "mac", command: "dht node mac"}}
	for name, tc := range map[string]struct {
		link     events.Link
		uptimeMS int64
		want     bool
	}{
		"a dial that was too early":  {events.Link{To: "mac", State: events.LinkDown}, 500, true},
		"a link that stays down":     {events.Link{To: "mac", State: events.LinkDown}, 10_000, false},
		"a node on another machine":  {events.Link{To: "pi", State: events.LinkDown}, 500, false},
		"a link that was not needed": {events.Link{To: "mac", State: events.LinkIdle}, 500, false},
	} {
		info := events.Info{UptimeMS: tc.uptimeMS, Links: []events.Link{tc.link}}
		if got := willRedial(info, list); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

func TestProcess_Node(t *testing.T) {
	for command, want := range map[string]string{
		`exec env DHT_LOG=text dht -c "${DHT_CONFIG:-example}" node linux`: "linux",
		"env DHT_LOG=text dht node pi --join 127.0.0.1:4222":               "pi",
		`sleep 1; exec ./dht.exe -q -c "my file.toml" node mac`:            "mac",
		"dht run --prefix blog/ --restart -- node server.js":               "",
		"dht run --prefix blog/ node app":                                  "",
		"dht -q run --prefix blog/ --restart node app":                     "",
		`sh -c 'exec dht --timeout=1s node pi 2>log'`:                      "pi",
		"dht get a && dht node pi":                                         "pi",
		"cd dht-demo; node build.js":                                       "",
		"dht node --redis 127.0.0.1:6379":                                  "",
	} {
		if got := (process{command: command}).node(); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

func TestStartsNode(t *testing.T) {
	for procfile, want := range map[string]bool{
		"web: npm start\r\nstore: dht node pi\r\n":         true,
		"store: dht node":                                  true,
		"store: dht node --redis 127.0.0.1:6379":           true,
		"release: rake db:migrate\nweb: node server.js":    false,
		"web: dht run --prefix blog/ -- node server.js":    false,
		"web: npm start\n# store: dht node pi":             false,
		"web: cd dht-demo && npm start\nlog: dht nodes -q": false,
	} {
		if got := startsNode(procfile); got != want {
			t.Errorf("%q: got %v, want %v", procfile, got, want)
		}
	}
}
