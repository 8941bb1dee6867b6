//go:build unix

package frozen_test

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"dht/nodes/nodetest/needs"
)

const (
	// frozenRoot is where .ci/freeze keeps the machines' home directories.
	frozenRoot = "/mnt/"
	// maxPorts is enough for three nodes.
	maxPorts = 15
)

var loopbackAddr = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// relocation moves a frozen cluster to a test's own directory and ports. It is the only change to the frozen files.
type relocation struct {
	t         *testing.T
	root      string
	firstPort int
	addrs     map[string]string // the new address for each frozen one
}

func newRelocation(t *testing.T) *relocation {
	return &relocation{
		t:         t,
		root:      t.TempDir(),
		firstPort: needs.Ports(t, maxPorts),
		addrs:     map[string]string{},
	}
}

// rewrite replaces the paths and addresses in text.
func (r *relocation) rewrite(text string) string {
	text = strings.ReplaceAll(text, frozenRoot, r.root+"/")

	return loopbackAddr.ReplaceAllStringFunc(text, func(frozen string) string {
		if r.addrs[frozen] == "" {
			if len(r.addrs) == maxPorts {
				r.t.Fatalf("the archive has more than %d addresses: raise maxPorts", maxPorts)
			}
			r.addrs[frozen] = fmt.Sprint("127.0.0.1:", r.firstPort+len(r.addrs))
		}
		return r.addrs[frozen]
	})
}

// extract unpacks an archive into r.root.
func (r *relocation) extract(archive string) {
	for header, content := range entries(r.t, archive) {
		check(r.t, r.create(header, content))
	}
}

// entries returns the entries of an archive, each with its content.
func entries(t *testing.T, archive string) iter.Seq2[*tar.Header, io.Reader] {
	return func(yield func(*tar.Header, io.Reader) bool) {
		file, err := os.Open(archive)
		check(t, err)
		defer file.Close()
		unzipped, err := gzip.NewReader(file)
		check(t, err)

		reader := tar.NewReader(unzipped)
		for {
			header, err := reader.Next()
			if errors.Is(err, io.EOF) {
				return
			}
			check(t, err)
			if !yield(header, reader) {
				return
			}
		}
	}
}

// hasCluster reports whether an archive has a cluster in the directory dir.
func hasCluster(t *testing.T, archive, dir string) bool {
	for header := range entries(t, archive) {
		if header.Name == dir+"/want/nodes" {
			return true
		}
	}
	return false
}

// commitOf returns the commit after which an archive is named.
func commitOf(archive string) string { return strings.TrimSuffix(filepath.Base(archive), ".tar.gz") }

// create creates one entry of an archive.
func (r *relocation) create(header *tar.Header, content io.Reader) error {
	path := filepath.Join(r.root, header.Name)
	mode := header.FileInfo().Mode().Perm()

	switch header.Typeflag {
	case tar.TypeDir:
		return os.Mkdir(path, mode)
	case tar.TypeSymlink:
		return os.Symlink(r.rewrite(header.Linkname), path)
	}

	data, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	// Journals, history and certificates have neither paths nor ports, and stay byte for byte as they were written.
	if ext := filepath.Ext(path); ext == ".toml" || ext == ".json" {
		data = []byte(r.rewrite(string(data)))
	}

	if err := os.WriteFile(path, data, mode); err != nil {
		return err
	}
	return os.Chtimes(path, header.ModTime, header.ModTime)
}
