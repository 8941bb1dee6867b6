package configs_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/events"
)

func TestLoad_EveryFileInThisDirectory(t *testing.T) {
	files, err := filepath.Glob("*.toml")
	if err != nil || len(files) < 3 {
		t.Fatalf("found %d cluster files, want at least 3: %v", len(files), err)
	}
	for _, file := range files {
		c, err := configs.Load(file)
		if err != nil {
			t.Error(err)
			continue
		}
		if _, err := c.Map(); err != nil {
			t.Error(err)
		}
		for _, n := range c.Nodes {
			if exposed := n.Exposed(); len(exposed) > 0 {
				t.Errorf("%s: node %s listens beyond this machine: %v", file, n.Name, exposed)
			}
		}
	}
}

func TestLoad_DefaultIsThree(t *testing.T) {
	c, err := configs.Load("")
	if err != nil {
		t.Fatal(err)
	}
	m, err := c.Map()
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(m.Names(nil), " "); got != "linux mac android" || c.Name != "three" || c.Epoch != 1 || c.Copies != 1 {
		t.Errorf("the default is %s: %s, epoch %d, copies %s; want three: linux mac android, epoch 1, copies 1",
			c.Name, got, c.Epoch, c.Copies)
	}
	if got := strings.Join(c.Servers(), " "); got != "nats://127.0.0.1:4222 nats://127.0.0.1:4223 nats://127.0.0.1:4224" {
		t.Errorf("Servers() = %s, want ports 4222 to 4224 on 127.0.0.1", got)
	}
}

func TestParse_Refuses(t *testing.T) {
	node := "\n[[node]]\nname = \"a\"\nrule = \"otherwise\"\nbus = \"127.0.0.1:1\"\n"
	file := "name = \"x\"\nepoch = 1" + node
	for text, want := range map[string]string{
		"name = \"x\"\nepoch = 1\nwhat = 2" + node:                                                   `x.toml:3: config: unknown key "what"`,
		"name = \"x\"\nepoch = 1" + node + "colour = \"red\"":                                        `x.toml:7: config: unknown key "node.colour"`,
		"name = \"x\"\nepoch = one" + node:                                                           `x.toml:2:9: config:`,
		"name = \"x\"\nepoch = \"one\"" + node:                                                       `x.toml:2:9: config:`,
		"name = \"x\"\nepoch = 0" + node:                                                             "epoch must be at least 1",
		"name = \"x\"\nepoch = 1\ncopies = 0" + node:                                                 "copies = 0",
		"name = \"x\"\nepoch = 1\ncopies = \"all\"" + node:                                           `copies = "all": write 1, 2, 3 … or "every-match"`,
		"name = \"x\"\nepoch = 1\ncopies = 2.5" + node:                                               "copies = 2.5",
		"name = \"X\"\nepoch = 1" + node:                                                             `cluster name "X"`,
		"name = \"x\"\nepoch = 1\nprefix = \"a b\"" + node:                                           `prefix name "a b"`,
		"name = \"x\"\nepoch = 1\nprefix = \"a.\"" + node:                                            `prefix name "a."`,
		"name = \"x\"\nepoch = 1\nnats = [\"what\"]" + node:                                          `nats server 1 of 1 is not`,
		"name = \"x\"\nepoch = 1":                                                                    "no nodes",
		"name = \"x\"\nepoch = 1" + node + "tcp = \"7401\"":                                          `node a: config: tcp = "7401" is not host:port`,
		"name = \"x\"\nepoch = 1\n[[node]]\nname = \"a\"\nrule = \"otherwise\"":                      "no bus address",
		"name = \"x\"\nepoch = 1\n[[node]]\nname = \"a\"\nrule = \"md5 % 2\"\nbus = \"127.0.0.1:1\"": `node a: config: rule "md5 % 2", column 8`,
		"Name = \"x\"\nepoch = 1" + node:                                                             `x.toml:1: config: unknown key "Name"`,
		"name = \"x\"\nName = \"y\"\nepoch = 1" + node:                                               `x.toml:2: config: unknown key "Name"`,
		"name = \"x\"\nepoch = 1" + node + "Bus = \"127.0.0.1:2\"":                                   `x.toml:7: config: unknown key "Bus"`,
		"\xff\xfen\x00":                                                                                                   "x.toml:1:1: config: expected '=' after key",
		"name = \"Z\xfcrich\"":                                                                                            `x.toml:1: it is not UTF-8, but perhaps windows-1252, in which it has "ü": save it as UTF-8`,
		"name = 1\nepoch = 1" + node:                                                                                      "x.toml:1:8: config: name is a string, in quotes",
		"name = \"x\"\nepoch = 1.5" + node:                                                                                "x.toml:2:9: config: epoch is a whole number, at least 1",
		"name = \"x\"\nepoch = -1" + node:                                                                                 "x.toml:2:9: config: epoch is a whole number, at least 1",
		"name = \"x\"\nepoch = 1\nnats = \"nats://x:1\"" + node:                                                           "x.toml:3:8: config: nats is a list of strings",
		"name = \"x\"\nepoch = 1\nnode = 5":                                                                               "x.toml:3:8: config: every node begins with a line [[node]]",
		"name = \"x\"\nepoch = 1" + node + "tcp = 7401":                                                                   "x.toml:7:7: config: node.tcp is a string, in quotes",
		"name = \"x\"\nepoch = 1\nnats = [\"nats://me:secret@host:x\"]" + node:                                            `nats server 1 of 1 is not`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"127.0.0.1:0\"":                                                        `node a: config: tcp = "127.0.0.1:0" has no port: write a number from 1 to 65535`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"127.0.0.1:redis\"":                                                    `has no port`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"127.0.0.1:-1\"":                                                       `has no port`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"127.0.0.1:\"":                                                         `has no port`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"nats://127.0.0.1:1\"":                                                 `is not host:port`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \":7401\"":                                                              `tcp = ":7401" is not an address that others can dial`,
		"name = \"x\"\nepoch = 1" + node + "route = \"[::]:6222\"":                                                        `route = "[::]:6222" is not an address that others can dial`,
		"name = \"x\"\nepoch = 1" + node + "tcp = \"127.0.0.1:1\"":                                                        `tcp of a and bus of a have the same address, 127.0.0.1:1`,
		"name = \"x\"\nepoch = 1" + node + "[[node]]\nname = \"b\"\nrule = \"otherwise\"\nbus = \"localhost:01\"":         `bus of a and bus of b have the same address, localhost:01`,
		"name = \"x\"\nepoch = 1" + node + "[[node]]\nname = \"b\"\nrule = \"otherwise\"\ntcp = \"[::ffff:127.0.0.1]:1\"": `have the same address`,
		"name = \"x\"\nepoch = 1\njournal = \"jetstream\"" + node:                                                         `journal = "jetstream" needs NATS servers with JetStream`,
		"name = \"x\"\nepoch = 1" + node + "journal = \"jetstream\"":                                                      `journal = "jetstream" needs NATS servers with JetStream`,
		"name = \"x\"\nepoch = 1" + node + "journal = \"disk\"":                                                           `journal = "disk": write "folder" or "jetstream"`,
		"name = \"x\"\nepoch = 1\nreplicas = 3" + node:                                                                    `replicas = 3 is for journal = "jetstream"`,
		"name = \"x\"\nepoch = 1\nreplicas = 6" + node:                                                                    `replicas = 6: a stream has 1 to 5`,
		"name = \"x\"\nepoch = 1\nredis_view = \"all\"" + node:                                                            `redis_view = "all": write "cluster" or "node"`,
		"name = \"x\"\nepoch = 1" + node + node:                                                                           `two nodes are named "a"`,

		"name = \"x\"\nheal_after = \"1y\"" + node:  `heal_after = "1y": write a duration of at least 3s`,
		"name = \"x\"\nheal_after = \"-1h\"" + node: `write a duration of at least 3s`,

		file + "advertise = \"10.0.0.5:1\"":       `advertise = "10.0.0.5:1" is not a host that others can dial`,
		file + "advertise = \"0.0.0.0\"":          `advertise = "0.0.0.0" is not a host that others can dial`,
		file + `data = "D:\backup\new"`:           `in "…" a backslash begins an escape: write data = 'D:\backup\new'`,
		file + `data = "D:\data"`:                 `in "…" a backslash begins an escape: write a path in single quotes`,
		file + `data = "$HOME/dht"`:               `data = "$HOME/dht": write the full path, or ~/ for the home directory`,
		file + `data = "~bob/dht"`:                `write the full path`,
		file + `data = '%APPDATA%\dht'`:           `write the full path`,
		file + "tcp = \"127.0.0.1\u00a0:1\"":      `is not host:port`,
		file + "leaf = \"yes\"":                   `leaf is true or false`,
		file + "leaf = true":                      `a is a leaf, which only dials out: give another node`,
		file + "leaf = true\nhub = \"1.2.3.4:5\"": `a leaf only dials out: leave out`,
	} {
		_, err := configs.Parse("x.toml", []byte(text))
		if !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s\n got %v\nwant %s", text, err, want)
		}
	}
}

func TestParse_NamesTheLine(t *testing.T) {
	const a = "[[node]]\nname = 'a'\nrule = 'otherwise'\nbus = '127.0.0.1:1'\n"
	const b = "name = 'x'\n" + a + "# tcp = ''\n[[node]]\nname = 'b'\nrule = 'otherwise'\n" // 9 lines
	for text, line := range map[string]int{
		b + "tcp = '127.0.0.1'":                  10,
		b + "\n  'bus' = '127.0.0.1:1'":          11,
		b + "advertise = 'a:1'":                  10,
		b + "leaf = true":                        10,
		b + "journal = 'disk'":                   10,
		b + "data = '$HOME/x'":                   10,
		b + "[[node]]\nname = 'a'":               11,
		b + "[[node]]\nname = 'c'":               10,
		b + "[[node]]\nname = 'c'\nrule = 'md5'": 12,
		"\nname = 'X'\n" + a:                     2,
		"name = 'x'\nepoch = 0\n" + a:            2,
		"name = 'x'\ncopies = 2\n" + a:           2,
		"name = 'x'\ncopies = 'all'\n" + a:       2,
		"name = 'x'\nmemory = 'much'\n" + a:      2,
		"name = 'x'\nusers = 'u.toml'\n" + a:     2,
		"name = 'x'\njournal = 'disk'\n" + a:     2,
		"name = 'x'\nnode = [\n{name = 'a', rule = 'otherwise', bus = '127.0.0.1:1'},\n" +
			"{name = 'b', rule = 'otherwise', tcp = 'b'}]": 4,
	} {
		for _, text := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")} {
			_, err := configs.Parse("x.toml", []byte(text))
			if want := fmt.Sprintf("x.toml:%d: ", line); err == nil || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("%q\n got %v\nwant %s", text, err, want)
			}
		}
	}
}

func TestParse_DefaultEpoch(t *testing.T) {
	c, err := configs.Parse("x.toml", []byte("name = 'x'\n[[node]]\nname = 'a'\nrule = 'otherwise'\nbus = '127.0.0.1:1'"))
	if err != nil || c.Epoch != 1 {
		t.Errorf("got %+v, %v; want epoch 1", c, err)
	}
}

func TestParse_Accepts(t *testing.T) {
	node := "\n[[node]]\nname = \"a\"\nrule = \"otherwise\"\nbus = \"127.0.0.1:1\"\n"
	for _, text := range []string{
		"\ufeffname = \"x\"\nepoch = 1" + node,
		strings.ReplaceAll("name = \"x\"\nepoch = 1"+node, "\n", "\r\n"),
		"name = \"x\"\nepoch = 1" + node + "http = \"0.0.0.0:8401\"", // only browsers connect to it
	} {
		if _, err := configs.Parse("x.toml", []byte(text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// ReadFile refuses anything but a regular file of limited size, so that it never reads without end.
func TestReadFile_Refuses(t *testing.T) {
	dir := t.TempDir()
	large := filepath.Join(dir, "large")
	if err := os.WriteFile(large, make([]byte, configs.MaxFile+1), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"":                          "the file name is empty",
		dir:                         dir + " is a directory, not a file",
		os.DevNull:                  os.DevNull + " is a pipe or a device, not a file",
		large:                       large + " is larger than the limit of 1 MiB",
		filepath.Join(dir, "none"):  "there is no " + filepath.Join(dir, "none"),
		filepath.Join(large, "x"):   filepath.Join(large, "x") + " uses a file as a directory",
		strings.Repeat("long", 100): "file name too long: longlong",
	} {
		if _, err := configs.ReadFile(path); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
}

func TestConfig_Wants(t *testing.T) {
	text := "name = \"x\"\nepoch = 1\n[[node]]\nname = \"a\"\nrule = \"otherwise\"\nbus = \"192.0.2.1:1\"\n" +
		"[[node]]\nname = \"b\"\nrule = \"otherwise\"\ntcp = \"127.0.0.1:2\"\n"
	c, err := configs.Parse("x.toml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	a, b := strings.Join(c.Wants(c.Nodes[0]), " "), strings.Join(c.Wants(c.Nodes[1]), " ")
	if a != "--insecure, because other machines can reach 192.0.2.1:1" || b != "--no-bus, because it has no bus address" {
		t.Errorf("Wants = %q for a and %q for b; want --insecure and --no-bus with their reasons", a, b)
	}
}

func TestConfig_MapRefusesGaps(t *testing.T) {
	c, err := configs.Parse("x.toml", []byte("name = \"x\"\nepoch = 1\n[[node]]\nname = \"a\"\nrule = \"md5 % 2 == 0\"\nbus = \"127.0.0.1:1\""))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Map(); !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), "x.toml: config: the rules leave keys unclaimed") {
		t.Errorf("got %v, want an error about unclaimed keys", err)
	}
}

func TestConfig_Follows(t *testing.T) {
	parse := func(head string) *configs.Config {
		t.Helper()
		c, err := configs.Parse("x.toml", []byte(head+"\n[[node]]\nname = 'a'\nrule = 'otherwise'\ntcp = '127.0.0.1:1'"))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	old, err := parse("name = 'x'\nepoch = 2").Map()
	if err != nil {
		t.Fatal(err)
	}
	const write3 = " is not higher than the current epoch 2: write epoch = 3"
	for head, want := range map[string]string{
		"name = 'x'\nepoch = 3\ncopies = 'every-match'": "",
		"name = 'x'\nepoch = 2\nmemory = '64MB'":        "", // the map is the same
		"name = 'x'\nepoch = 2\ncopies = 'every-match'": "x.toml:2: config: epoch = 2" + write3,
		"# older\n\nepoch = 1\nname = 'x'":              "x.toml:3: config: epoch = 1" + write3,
		"epoch = 3\nname = 'y'": `x.toml:2: config: name = "y" does not match the running cluster "x": ` +
			`write name = "x"`,
	} {
		err := parse(head).Follows(old)
		if want == "" && err != nil || want != "" && (!errors.Is(err, events.ErrConfig) || err.Error() != want) {
			t.Errorf("%q: got %v, want %q", head, err, want)
		}
	}
}

func TestConfig_Save(t *testing.T) {
	m := events.Cluster{Name: "x", Epoch: 7, Copies: events.EveryMatch, Lost: map[string]uint64{"gone": 5},
		Nodes: []events.Member{{Name: "away", Rule: `prefix "it's"`}, {Name: "a", Rule: "otherwise"}}}
	at := map[string]events.Addresses{"a": {TCP: "127.0.0.1:1", Bus: "127.0.0.1:2", Route: "127.0.0.1:3"}}
	saved := configs.Config{File: filepath.Join(t.TempDir(), "x.toml"), Name: "x", Memory: 64_000_000,
		NATS: []string{"nats://host:4222"}, Journal: configs.InJetStream, Replicas: 3,
		RedisView: configs.NodeView}.Under(m, at)
	if err := saved.Save(); err != nil {
		t.Fatal(err)
	}
	c, err := configs.Load(saved.File)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(c.Cluster(), m) || !slices.Equal(c.Nodes, saved.Nodes) || c.Memory != saved.Memory ||
		c.Journal != saved.Journal || c.Replicas != saved.Replicas || c.RedisView != saved.RedisView {
		t.Errorf("saved %+v\nread %+v", saved, c)
	}
	if again := c.Under(m, at); !reflect.DeepEqual(again, c) {
		t.Errorf("applying the same map again gives %+v, want %+v", again, c)
	}
	if n := c.Listening(configs.Node{Name: "b"}, "::1", 2); n.TCP != "[::1]:7403" || n.HTTP != "" || !n.On("::1") {
		t.Errorf("the added node listens at %+v, want [::1]:7403 and, like the others, no HTTP address", n)
	}
}

// A node's journal setting overrides the cluster's.
func TestConfig_InStream(t *testing.T) {
	c, err := configs.Parse("x.toml", []byte(`name = "x"
epoch = 1
nats = ["nats://host:4222"]
journal = "jetstream"
[[node]]
name = "a"
rule = "otherwise"
[[node]]
name = "b"
rule = "otherwise"
journal = "folder"`))
	if err != nil || !c.InStream(c.Nodes[0]) || c.InStream(c.Nodes[1]) {
		t.Errorf("got %+v, %v; want only node a in a stream", c, err)
	}
}

func TestParse_Memory(t *testing.T) {
	node := "\n[[node]]\nname = \"a\"\nrule = \"otherwise\"\nbus = \"127.0.0.1:1\"\n"
	for text, want := range map[string]int64{"64MB": 64_000_000, "64MiB": 64 << 20, "1 GiB": 1 << 30, "1.5 GB": 1_500_000_000, "1.5\u00a0GB": 1_500_000_000, "1,000,000 kB": 1_000_000_000, "": 0,
		"1,5 GB": -1, "1,500 GB": -1, "1.500 MB": -1, "64": -1, "much": -1, "-1MB": -1} {
		c, err := configs.Parse("x.toml", []byte("name = \"x\"\nepoch = 1\nmemory = \""+text+"\""+node))
		if want < 0 {
			if !errors.Is(err, events.ErrConfig) || !strings.Contains(err.Error(), "memory = ") {
				t.Errorf("memory %q: got %v, want a configuration error", text, err)
			}
			continue
		}
		if err != nil || c.Memory != want {
			t.Errorf("memory %q: %v, want %d", text, err, want)
		}
	}
}

func TestConfig_DataFolder(t *testing.T) {
	c := &configs.Config{File: filepath.Join("some", "where", "x.toml"), Name: "x"}
	absolute := filepath.Join(os.TempDir(), "d")
	for data, want := range map[string]string{
		"":       filepath.Join("dht", "x", "a"),
		"d":      filepath.Join("some", "where", "d"),
		absolute: absolute,
	} {
		if got := c.DataFolder(configs.Node{Name: "a", Data: data}); !strings.HasSuffix(got, want) {
			t.Errorf("data = %q is %s, want …%s", data, got, want)
		}
	}
}

// ~/ means the home directory, unless a directory named ~ exists, which may already contain data.
func TestConfig_Home(t *testing.T) {
	dir := t.TempDir()
	c := &configs.Config{File: filepath.Join(dir, "x.toml"), Name: "x", Users: "~/users.toml"}
	if got := c.DataFolder(configs.Node{Data: "~/d"}); got != filepath.Join(xdg.Home, "d") {
		t.Errorf("DataFolder = %s, want d in the home directory", got)
	}
	if got := c.UsersFile(); got != filepath.Join(xdg.Home, "users.toml") {
		t.Errorf("UsersFile = %s, want users.toml in the home directory", got)
	}
	kept := filepath.Join(dir, "~", "d")
	if err := os.MkdirAll(kept, 0o700); err != nil {
		t.Fatal(err)
	}
	if got := c.DataFolder(configs.Node{Data: "~/d"}); got != kept {
		t.Errorf("the existing data is in %s, but DataFolder = %s", kept, got)
	}
}

func TestLoopback(t *testing.T) {
	for addr, want := range map[string]bool{
		"127.0.0.1:1": true, "127.9.9.9:1": true, "[::1]:1": true, "localhost:1": true,
		"0.0.0.0:1": false, ":1": false, "[::]:1": false, "192.168.1.5:1": false, "myhost:1": false, "127.0.0.1": false,
	} {
		if got := configs.Loopback(addr); got != want {
			t.Errorf("Loopback(%s) = %v, want the opposite", addr, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	three, err := os.ReadFile("three.toml")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(three)
	f.Add([]byte("name = \"x\"\nepoch = 1\ntls = \"tls\"\nusers = \"users.toml\"\nhttp_hosts = [\"dht.example\"]\n" +
		"[[node]]\nname = \"a\"\nrule = \"otherwise\"\nadvertise = \"10.0.0.5\"\nbus = \"0.0.0.0:4222\"\n" +
		"hub = \"ws://0.0.0.0:7422\"\n" +
		"[[node]]\nname = \"b\"\nrule = \"md5 % 2 == 0\"\nleaf = true\nbus = \"127.0.0.1:4222\"\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := configs.Parse("fuzz", text)
		if err == nil && c.Epoch == 0 {
			t.Fatal("Parse accepted epoch 0")
		}
		if err != nil && strings.Contains(err.Error(), "\n") {
			t.Fatalf("the error has several lines: %q", err)
		}
	})
}

// Port 0 is allowed for addresses that other nodes do not read from the cluster file.
func TestParse_AnyPort(t *testing.T) {
	text := "name = \"x\"\nepoch = 1\n"
	for _, name := range []string{"a", "b"} {
		text += fmt.Sprintf("[[node]]\nname = %q\nrule = \"otherwise\"\nbus = \"127.0.0.1:0\"\nroute = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\n", name)
	}
	if _, err := configs.Parse("x.toml", []byte(text)); err != nil {
		t.Error(err)
	}
}

// Reached returns the addresses that others dial, which may differ from those that the node listens on.
func TestNode_Reached(t *testing.T) {
	c, err := configs.Parse("x.toml", []byte(`name = "x"
epoch = 1
[[node]]
name = "a"
rule = "otherwise"
advertise = "a.lan"
tcp = "0.0.0.0:7401"
bus = ":4222"
hub = "ws://0.0.0.0:7422"
http = "127.0.0.1:8401"
[[node]]
name = "b"
rule = "otherwise"
advertise = "fd00::5"
tcp = "0.0.0.0:7401"
bus = "[::]:4222"
http = "127.0.0.1:8401"
[[node]]
name = "phone"
rule = "otherwise"
leaf = true
tcp = "127.0.0.1:7401"
`))
	if err != nil {
		t.Fatal(err)
	}
	want := []configs.Node{
		{TCP: "a.lan:7401", Bus: "a.lan:4222", Hub: "ws://a.lan:7422", HTTP: "127.0.0.1:8401"},
		{TCP: "[fd00::5]:7401", Bus: "[fd00::5]:4222", HTTP: "127.0.0.1:8401"},
		{},
	}
	for i, n := range c.Nodes {
		n = n.Reached()
		if got := (configs.Node{TCP: n.TCP, Bus: n.Bus, Hub: n.Hub, HTTP: n.HTTP}); got != want[i] {
			t.Errorf("%s is reached at %+v, want %+v", n.Name, got, want[i])
		}
	}
	if got := strings.Join(c.Servers(), " "); got != "nats://a.lan:4222 nats://[fd00::5]:4222" {
		t.Errorf("Servers() = %s, want the advertised addresses of a and b", got)
	}
}

func TestParse_NamesTheLineOfANUL(t *testing.T) {
	_, err := configs.Parse("x.toml", []byte("# a\nn\x00"))
	if err == nil || !strings.Contains(err.Error(), "x.toml:2: it has a NUL byte") {
		t.Errorf("got %v, want the line and the cause", err)
	}
}
