//go:build unix

package accidents_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"dht/client/cli/host"
	"dht/events"
	"dht/events/util/times"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
)

// machine is the files and the node of one member, and what its owner knows about them.
type machine struct {
	t     *testing.T
	index int
	name  string
	root  string // holds its home directory, its disk and its backups
	port  int    // the first of its ports, which is the tcp port

	runs     []*process // of its node; the last one may be running
	isPaused bool
	hasDisk  bool
	diskAway bool
	backups  []backup

	// hasRecord reports that the configuration directory is from after a run with the present data directory.
	hasRecord bool
	// dataIsGone reports that the data directory was deleted or replaced since all nodes last served.
	dataIsGone bool
	// isDamaged reports that the journal was damaged, and the owner has not followed the advice yet.
	isDamaged bool
	// setAsideAtDamage is the number of directories that had been set aside when the journal was last damaged.
	setAsideAtDamage int
	// setAsideAtStart is the number of directories that had been set aside when the node last started.
	setAsideAtStart int
}

// backup is a copy of the configuration directory and the data directory of a stopped node.
type backup struct {
	home, data string // data does not exist in a backup from before the first run
	hasRecord  bool
}

func newMachine(t *testing.T, index int, hasDisk bool) *machine {
	m := &machine{
		t:       t,
		index:   index,
		name:    names[index],
		root:    t.TempDir(),
		port:    needs.Ports(t, len(defaultPorts)),
		hasDisk: hasDisk,
	}
	check(t, errors.Join(os.Mkdir(m.path("user"), 0o700), os.Mkdir(m.path("disk"), 0o700)))
	return m
}

func (m *machine) path(name string) string { return filepath.Join(m.root, name) }

func (m *machine) addr() string { return fmt.Sprint("127.0.0.1:", m.port) }

func (m *machine) busURL() string { return fmt.Sprint("nats://127.0.0.1:", m.port+1) }

// configDir returns the directory of the cluster file and of the record of the last run.
func (m *machine) configDir() string {
	if m.index == first {
		return m.path("user/home")
	}
	return m.path("user/.config/dht")
}

func (m *machine) defaultDataDir() string { return m.path("user/.local/share/dht/home/" + m.name) }

// dataDir returns where the owner wants the node to keep its data.
func (m *machine) dataDir() string {
	if m.hasDisk {
		return m.path("disk/dht")
	}
	return m.defaultDataDir()
}

// unmountedDataDir returns where the data directory is while the disk is absent.
func (m *machine) unmountedDataDir() string { return m.path("unmounted/dht") }

func (m *machine) dht(args ...string) *process {
	m.t.Helper()
	return startProcess(m.t, m.path("user"), m.port, args...)
}

func (m *machine) node() *process { return m.runs[len(m.runs)-1] }

func (m *machine) isRunning() bool { return len(m.runs) > 0 && !m.node().hasExited() }

func (m *machine) isReachable() bool { return m.isRunning() && !m.isPaused }

func (m *machine) lacksData() bool { return m.dataIsGone || m.diskAway }

// hasJustSetDataAside reports whether the running node has set its data directory aside since its start.
func (m *machine) hasJustSetDataAside() bool {
	return m.isRunning() && len(host.SetAsideDirs(m.dataDir())) > m.setAsideAtStart
}

// dataFlag returns the flag that names the disk, if the owner passes it. The owner always does if the machine has no
// record of the disk.
func (m *machine) dataFlag(namesData bool) []string {
	if m.hasDisk && (namesData || !m.hasRecord) {
		return []string{"--data", m.dataDir()}
	}
	return nil
}

func (m *machine) startNode(flags []string) {
	m.setAsideAtStart = len(host.SetAsideDirs(m.dataDir()))
	m.runs = append(m.runs, m.dht(append([]string{"node", m.name}, flags...)...))
}

func (m *machine) stopNode(how syscall.Signal) {
	m.t.Helper()
	m.node().signal(how)
	m.node().wait()
	m.isPaused = false
}

// setPaused freezes the node or lets it continue. To the others, a frozen node is one that they cannot reach.
func (m *machine) setPaused(paused bool) {
	m.isPaused = paused
	if paused {
		m.node().signal(syscall.SIGSTOP)
	} else {
		m.node().signal(syscall.SIGCONT)
	}
}

// removeDisk unmounts the disk. The mount point shows what was written to it when the disk was last absent.
func (m *machine) removeDisk(withMountPoint bool) {
	check(m.t, os.Rename(m.path("disk"), m.path("unmounted")))
	check(m.t, os.MkdirAll(m.path("covered"), 0o700))
	if withMountPoint {
		check(m.t, os.RemoveAll(m.path("covered")))
	} else {
		check(m.t, os.Rename(m.path("covered"), m.path("disk")))
	}
	m.diskAway = true
}

func (m *machine) returnDisk() {
	if err := os.Rename(m.path("disk"), m.path("covered")); !errors.Is(err, fs.ErrNotExist) {
		check(m.t, err)
	}
	check(m.t, os.Rename(m.path("unmounted"), m.path("disk")))
	m.diskAway = false
}

func (m *machine) backUp() {
	dir := m.path(fmt.Sprint("backup-", len(m.backups)))
	b := backup{home: filepath.Join(dir, "home"), data: filepath.Join(dir, "data"), hasRecord: m.hasRecord}
	check(m.t, errors.Join(replaceDir(b.home, m.configDir()), replaceDir(b.data, m.dataDir())))
	m.backups = append(m.backups, b)
}

// replaceDir replaces the directory to with a copy of from, or removes it if from does not exist. Unlike [os.CopyFS] it
// keeps private keys private.
func replaceDir(to, from string) error {
	if err := os.RemoveAll(to); err != nil || !exists(from) {
		return err
	}

	return fs.WalkDir(os.DirFS(from), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(to, name), 0o700)
		}

		content, err := os.ReadFile(filepath.Join(from, name))
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, name), content, 0o600)
	})
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// contents is what a data directory holds.
type contents struct {
	isStore    bool             // a node has used the directory
	hasRecords bool             // of any key, also of those that the oracle does not track
	values     map[string]int64 // a deleted key has the value absent
	newest     events.Version
	mapID      events.MapID
}

// read returns the contents of a data directory. It reads a copy, because a node may be using the directory.
func (m *machine) read(dir string) (c contents) {
	m.t.Helper()
	scratch := m.path("scratch")
	needs.Eventually(m.t, func() error { // a running node may rename a file during the copy
		c = contents{values: map[string]int64{}}
		if err := replaceDir(scratch, dir); err != nil || !exists(filepath.Join(scratch, "node.json")) {
			return err
		}

		var owner store.Owner
		text, err := os.ReadFile(filepath.Join(scratch, "node.json"))
		if err = cmp.Or(err, json.Unmarshal(text, &owner)); err != nil {
			return err
		}

		c.isStore = true
		c.mapID = owner.Map
		return c.readRecords(scratch, owner)
	})
	return c
}

// readRecords adds the values and tombstones in dir, which no node is using.
func (c *contents) readRecords(dir string, owner store.Owner) error {
	journal, err := store.Open(dir, store.Options{Owner: owner})
	if err != nil {
		return err
	}
	defer journal.Close()

	const maxRecords = 10_000 // far more than a household writes
	records, _, err := journal.Scan(nil, maxRecords)
	if err != nil {
		return err
	}

	for _, r := range records {
		c.hasRecords = true
		c.newest = times.Later(c.newest, r.Version)
		key := string(r.Key)
		if !slices.Contains(keyNames, key) {
			continue
		}

		r, err := journal.Get(r.Key) // a scan omits the values
		if err != nil {
			return err
		}
		if !r.Live(time.Now()) {
			c.values[key] = absent
		} else if c.values[key], err = strconv.ParseInt(string(r.Value), 10, 64); err != nil {
			return err
		}
	}
	return nil
}
