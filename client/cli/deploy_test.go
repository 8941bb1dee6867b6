package cli_test

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"dht/configs"
	"dht/events/safefile"
	"dht/nodes/nodetest/needs"
)

// container is what a file of configs/deploy says of one, or of a host: its tests run it as a process.
type container struct {
	host    string // its name in their network
	program string
	args    []string
	env     map[string]string
	files   map[string]string // their text by their path
	volumes map[string]string // which one is mounted on a path: it outlives the container, and others may have it, too
	folder  string            // in which it runs
	health  string            // URL that is asked whether it lives; empty: none
	first   bool              // it prepares the others' volumes, and ends before they start
}

// deployment is what runs of one file of configs/deploy.
type deployment struct {
	t         *testing.T
	folder    string            // with one for each container, and for each volume
	addresses map[string]string // on this machine, of each host:port in the containers' network, and of themselves
	running   []process
}

// process is in the place of a container.
type process struct {
	*exec.Cmd
	container
	check string // its health check's URL on this machine
}

func (p process) end() {
	_ = p.Process.Kill()
	_ = p.Wait()
}

func deploy(t *testing.T, containers []container) *deployment {
	t.Helper()
	d := &deployment{t: t, folder: t.TempDir(), addresses: map[string]string{}}
	needs.PrintLogFiles(t)
	t.Cleanup(func() {
		for _, p := range d.running {
			p.end()
		}
	})
	for _, c := range containers {
		d.start(c)
	}
	return d
}

// start runs a container.
func (d *deployment) start(c container) {
	d.t.Helper()
	inside := d.mount(c)
	p := process{exec.Command(c.program), c, d.reached(c.host, c.health)}
	for _, arg := range c.args {
		p.Args = append(p.Args, inside.Replace(arg))
	}
	p.Dir = inside.Replace(c.folder)
	// Nothing can be written to that home, not even by root.
	p.Env = []string{"HOME=/dev/null", "GORACE=atexit_sleep_ms=0", "PATH=" + os.Getenv("PATH")}
	for key, value := range c.env {
		if key == "XDG_DATA_HOME" && inside.Replace(value) == value {
			d.t.Fatalf("%s keeps its keys in %s, which is on no volume", c.host, value)
		}
		p.Env = append(p.Env, key+"="+inside.Replace(value))
	}
	log := needs.LogFile(d.t, c.host)
	defer log.Close()
	p.Stdout, p.Stderr = log, log
	if c.first {
		if err := errors.Join(p.Run(), d.readdress()); err != nil {
			d.t.Fatalf("%v: %v", p.Args, err)
		}
		return
	}
	if err := p.Start(); err != nil {
		d.t.Fatal(err)
	}
	d.running = append(d.running, p)
}

// mount writes a container's files into a folder, and returns what makes paths here of those in the container.
func (d *deployment) mount(c container) (inside *strings.Replacer) {
	d.t.Helper()
	root := filepath.Join(d.folder, c.host)
	err := os.MkdirAll(root, 0o700)
	var pairs []string
	for at, volume := range c.volumes {
		volume = filepath.Join(d.folder, "volumes", volume)
		pairs, err = append(pairs, at, volume), errors.Join(err, os.MkdirAll(volume, 0o700))
	}
	mounted := strings.NewReplacer(pairs...)
	for at := range c.files {
		if mounted.Replace(at) == at { // else it is in a volume
			pairs = append(pairs, at, filepath.Join(root, at))
		}
	}
	inside = strings.NewReplacer(pairs...)
	for at, text := range c.files {
		at, text = inside.Replace(at), inside.Replace(d.reached(c.host, text))
		err = errors.Join(err, os.MkdirAll(filepath.Dir(at), 0o700), safefile.Write(at, []byte(text), 0o600))
	}
	if err != nil {
		d.t.Fatal(err)
	}
	return inside
}

// readdress has the cluster files that dht init wrote into volumes name addresses on this machine.
func (d *deployment) readdress() error {
	return filepath.WalkDir(filepath.Join(d.folder, "volumes"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Base(path) != "cluster.toml" {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return safefile.Write(path, []byte(d.reached("", string(text))), 0o600)
	})
}

// hostOrAddress finds the host that a [[node]] advertises, whose the addresses are that follow.
var hostOrAddress = regexp.MustCompile(`\badvertise\s*=\s*"([^"]+)"|[\w.-]+:\d+`)

// reached is text as it is read on host, with an address on this machine for each host:port.
func (d *deployment) reached(host, text string) string {
	return hostOrAddress.ReplaceAllStringFunc(text, func(found string) string {
		if advertised := hostOrAddress.FindStringSubmatch(found)[1]; advertised != "" {
			host = advertised
			return found
		}
		if d.addresses[found] == found {
			return found
		}
		to, port, _ := strings.Cut(found, ":")
		if to == "0.0.0.0" || to == "127.0.0.1" {
			found = host + ":" + port
		}
		if d.addresses[found] == "" {
			free := needs.Ports(d.t, 1)
			here := fmt.Sprint("127.0.0.1:", free)
			d.addresses[found], d.addresses[here] = here, here
		}
		return d.addresses[found]
	})
}

// dht runs a command in the container of the first node that is up, and returns what it prints.
func (d *deployment) dht(args ...string) string {
	cmd := exec.CommandContext(d.t.Context(), "dht", args...)
	cmd.Env = d.running[slices.IndexFunc(d.running, func(p process) bool { return p.program == "dht" })].Env
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) { // as it may well while nodes start
		d.t.Logf("dht %v: %s", args, exit.Stderr)
	}
	return string(out)
}

// count says how many processes answer 200 on path, where their health checks ask.
func (d *deployment) count(path string) (n int) {
	web := http.Client{Timeout: 10 * time.Second,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} // as health checks do
	defer web.CloseIdleConnections()
	for _, p := range d.running {
		if p.check == "" {
			continue
		}
		r, err := web.Get(strings.TrimSuffix(p.check, "/healthz") + path)
		if err != nil {
			continue
		}
		r.Body.Close()
		if r.StatusCode == http.StatusOK {
			n++
		}
	}
	return n
}

func (d *deployment) eventually(what string, holds func() bool) {
	d.t.Helper()
	needs.Until(d.t, "want that "+what, holds)
}

// service is one of a compose.yaml.
type service struct {
	Image       string
	Entrypoint  []string
	Command     []string
	WorkingDir  string `yaml:"working_dir"`
	Environment map[string]string
	Volumes     []string
	Healthcheck struct{ Test []string }
	Deploy      struct{ Replicas int }
}

// composeFile reads the services of the compose.yaml in a folder.
func composeFile(t *testing.T, folder string) map[string]service {
	t.Helper()
	var file struct{ Services map[string]service }
	text := contents(t, repository(t, filepath.Join(folder, "compose.yaml")))
	if err := yaml.Unmarshal([]byte(text), &file); err != nil {
		t.Fatal(err)
	}
	return file.Services
}

// composed are the containers that the compose.yaml in a folder says.
func composed(t *testing.T, folder string) (list []container) {
	t.Helper()
	for name, s := range composeFile(t, folder) {
		c := container{host: name, program: "dht", args: s.Command, env: s.Environment, folder: s.WorkingDir,
			files: map[string]string{}, volumes: map[string]string{}}
		for _, volume := range s.Volumes {
			from, to, _ := strings.Cut(strings.TrimSuffix(volume, ":ro"), ":")
			if strings.HasPrefix(from, "./") {
				c.files[to] = contents(t, repository(t, filepath.Join(folder, from)))
			} else {
				c.volumes[to] = from
			}
		}
		switch {
		case s.Entrypoint != nil:
			c.program, c.args, c.first = s.Entrypoint[0], s.Entrypoint[1:], true
			list = slices.Insert(list, 0, c)
			continue
		case strings.HasPrefix(s.Image, "nats:"):
			c.program = "nats-server"
		default:
			c.health = healthCheck(t, s)
		}
		for i := range max(s.Deploy.Replicas, 1) {
			if s.Deploy.Replicas > 0 {
				c.host = fmt.Sprint(name, "-", i+1)
			}
			list = append(list, c)
		}
	}
	return list
}

// healthCheck is the URL that a service's own health check asks, or else that of the image.
func healthCheck(t *testing.T, s service) string {
	t.Helper()
	test := strings.Join(s.Healthcheck.Test, " ")
	if test == "" {
		test = contents(t, repository(t, "configs/deploy/Dockerfile"))
	}
	url := regexp.MustCompile(`https?://[^\s"]+/healthz`).FindString(test)
	if url == "" {
		t.Fatalf("no health check of a URL in %s", test)
	}
	return url
}

// manifests decodes the documents of a Kubernetes file.
func manifests(t *testing.T, file string) (list []manifest) {
	t.Helper()
	for in := yaml.NewDecoder(strings.NewReader(contents(t, repository(t, file)))); ; {
		var m manifest
		if err := in.Decode(&m); errors.Is(err, io.EOF) {
			return list
		} else if err != nil {
			t.Fatal(err)
		}
		list = append(list, m)
	}
}

func parseCluster(t *testing.T, name, text string) *configs.Config {
	t.Helper()
	c, err := configs.Parse(name, []byte(text))
	if err == nil {
		_, err = c.Map()
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// statusOf decodes what dht status --json says of each node.
func statusOf[T any](d *deployment) (list []T) {
	for in := json.NewDecoder(strings.NewReader(d.dht("status", "--json"))); ; {
		var node T
		if err := in.Decode(&node); errors.Is(err, io.EOF) {
			return list
		} else if err != nil {
			d.t.Fatal(err)
		}
		list = append(list, node)
	}
}
