package configs

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"

	"github.com/adrg/xdg"

	"dht/events"
)

// fileName is what a cluster file is called where it is looked for.
const fileName = "cluster.toml"

// UserFile is where the commands of this user look for a cluster file that nobody has named.
func UserFile() string { return filepath.Join(xdg.ConfigHome, "dht", fileName) }

// MachineFile is where those of all users look next.
func MachineFile() string {
	if runtime.GOOS == "windows" {
		return filepath.Join(os.Getenv("ProgramData"), "dht", fileName)
	}
	return "/etc/dht/" + fileName
}

// Find is the first of these files that is there, by the name under which it is kept: what it names is beside that.
// It is empty where there is none.
func Find(places ...string) string {
	for _, path := range places {
		if kept, err := filepath.EvalSymlinks(path); err == nil {
			return kept
		}
	}
	return ""
}

// MakeFound lets [UserFile] lead to the cluster file at path, unless it leads to another one that is there. It returns
// the file to which that leads.
func MakeFound(path string) (string, error) {
	place := UserFile()
	if found := Find(place); found != "" {
		return found, nil
	}
	target, err := filepath.Abs(path)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(place), 0o700)
	}
	if err == nil {
		if err = os.Remove(place); errors.Is(err, fs.ErrNotExist) { // it led to what is gone
			err = nil
		}
	}
	if err == nil {
		err = os.Symlink(target, place)
	}
	if err != nil {
		return "", InWords(place, err)
	}
	return Find(place), nil
}

// exampleFile has the example as it runs, while it does not run on its usual ports.
func exampleFile() string { return filepath.Join(xdg.StateHome, "dht", "example.toml") }

// LoadExample is [Load] of the built-in file, with the ports on which this user's nodes listen.
func LoadExample() (*Config, error) {
	text, err := ReadFile(exampleFile())
	if errors.Is(err, fs.ErrNotExist) {
		return Load("")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: read the ports of the example: %w", events.ErrConfig, err)
	}
	return Parse(Default, text)
}

// SaveExample lets [LoadExample] return c, until [ForgetExample].
func SaveExample(c *Config) error {
	text, err := c.Text()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(exampleFile()), 0o700)
	}
	if err == nil {
		err = WriteFile(exampleFile(), text)
	}
	if err != nil {
		return fmt.Errorf("write the ports of the example: %w", err)
	}
	return nil
}

// ForgetExample lets the example have its usual ports again.
func ForgetExample() error {
	if err := os.Remove(exampleFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the ports of the example: %w", InWords(exampleFile(), err))
	}
	return nil
}

// Higher is the file with all ports raised by n.
func (c *Config) Higher(n int) *Config {
	higher := *c
	higher.Nodes = slices.Clone(c.Nodes)
	for i := range higher.Nodes {
		node := &higher.Nodes[i]
		for _, addr := range []*string{&node.TCP, &node.Bus, &node.Route, &node.Hub, &node.HTTP} {
			host, text, err := net.SplitHostPort(*addr)
			if port, wrong := strconv.Atoi(text); err == nil && wrong == nil {
				*addr = net.JoinHostPort(host, strconv.Itoa(port+n))
			}
		}
	}
	return &higher
}
