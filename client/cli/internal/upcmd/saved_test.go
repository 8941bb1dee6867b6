package upcmd_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"dht/client"
	"dht/client/cli"
	"dht/client/cli/internal/upcmd"
	"dht/configs"
)

// fileKind is a sample of a hand-written file, and its reader. In the text, ~ marks a space and ^ a quote that an
// editor or a web page might replace with a typographic one.
type fileKind struct {
	text string
	read func(path string) (any, error)
}

const hashOfSecret = "$2a$04$cjbLxqXwgzDXNUYg2mYhtOq2whZ.yEgYTUlF7Q2Kq3oBbFWLJYrOi"

var kinds = map[string]fileKind{
	"cluster file": {"# Zürich\nname~=~^x^\nepoch = 1\n[[node]]\nname = 'a'\nrule = 'md5~% 1 == 0'\nbus = '127.0.0.1:1'\n",
		func(path string) (any, error) {
			c, err := configs.Load(path)
			if err != nil {
				return nil, err
			}
			return c.Cluster(), nil
		}},
	"users": {"# Zürich\n[[user]]\nname~=~^a^\nrole = 'reader'\nkeys = ['a/']\npassword = '" + hashOfSecret + "'\n",
		func(path string) (any, error) { return configs.LoadUsers(path) }},
	"login": {"admin~Zürich\n", func(path string) (any, error) {
		name, password, err := configs.LoadLogin(path)
		return name + ":" + password, err
	}},
	"Procfile":   {"# Zürich\none:~echo~^a b^\n", func(path string) (any, error) { return upcmd.ReadProcfile(path, nil) }},
	".env":       {"# Zürich\nA~=~^a b^\nexport B=c\n", func(path string) (any, error) { return upcmd.ReadEnvironment(path) }},
	"dump":       {"{^key^:~^a^,^value^:^Zürich^}\n{^key^:^b^,^value^:^c^}\n", readItems},
	"dictionary": {"{^a^:~^Zürich^,\n~^b^:~^c^\n}\n", readItems},
	"table":      {"key;value\na;Zürich\n\"b;b\";c\n", readItems},
	"shell": {"rules~^Zürich.toml^\n", func(path string) (any, error) {
		in, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer in.Close()
		var out, stderr bytes.Buffer
		if status := cli.Run(context.Background(), []string{"shell"}, in, &out, &stderr); status != 0 {
			return nil, errors.New(stderr.String())
		}
		return out.String(), nil
	}},
}

func readItems(path string) (any, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	var items []client.Item
	for item, err := range client.Read(in, client.ReadOptions{}) {
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	return items, nil
}

// forms are ways to save or type a text. wantErr is the error to expect if a reader rejects the form.
var forms = map[string]struct {
	save    func(text string) string
	wantErr string
}{
	"byte order mark": {func(text string) string { return "\ufeff" + text }, ""},
	"UTF-16": {func(text string) string {
		return encoded(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text))
	}, ""},
	"UTF-16, big": {func(text string) string {
		return encoded(unicode.UTF16(unicode.BigEndian, unicode.UseBOM).NewEncoder().String(text))
	}, ""},
	"UTF-16 without a mark": {func(text string) string {
		return encoded(unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().String(text))
	}, "it has a NUL byte, so it may be UTF-16 without a byte order mark"},
	"CRLF":         {func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }, ""},
	"CR":           {func(text string) string { return strings.ReplaceAll(text, "\n", "\r") }, ""},
	"no last line": {func(text string) string { return strings.TrimSuffix(text, "\n") }, ""},
	"gzip": {func(text string) string {
		var out bytes.Buffer
		in := gzip.NewWriter(&out)
		_, err := io.WriteString(in, text)
		err = errors.Join(err, in.Close())
		return encoded(out.String(), err)
	}, ""},
	"windows-1252": {func(text string) string { return encoded(charmap.Windows1252.NewEncoder().String(text)) },
		`not UTF-8, but perhaps windows-1252, in which it has "ü"`},
	"no-break space": {func(text string) string { return text }, "found a no-break space, expected a plain one"},
	"curly quotes":   {func(text string) string { return text }, `found “, expected "`},
}

func encoded(text string, err error) string {
	if err != nil {
		panic(err)
	}
	return text
}

// TestSaved reads every kind of file in every form. It must be read correctly, or rejected with an error that names the
// problem.
func TestSaved(t *testing.T) {
	t.Chdir(t.TempDir())
	cluster := "name = 'x'\nepoch = 1\n[[node]]\nname = 'a'\nrule = 'otherwise'\nbus = '127.0.0.1:1'\n"
	if err := os.WriteFile("Zürich.toml", []byte(cluster), 0o600); err != nil {
		t.Fatal(err)
	}
	read := func(kind fileKind, text string) (any, error) {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return kind.read(path)
	}
	for kindName, kind := range kinds {
		plain := strings.NewReplacer("~", " ", "^", `"`)
		want, err := read(kind, plain.Replace(kind.text))
		if err != nil {
			t.Errorf("%s: %v", kindName, err)
		}
		for formName, form := range forms {
			typed := plain
			switch formName {
			case "no-break space":
				typed = strings.NewReplacer("~", "\u00a0", "^", `"`)
			case "curly quotes":
				typed = strings.NewReplacer("~^", " “", "{^", "{“", "~", " ", "^", "”")
			}
			got, err := read(kind, form.save(typed.Replace(kind.text)))
			switch {
			case err != nil && (form.wantErr == "" || !strings.Contains(err.Error(), form.wantErr)):
				t.Errorf("%s, %s: %v", kindName, formName, err)
			case err == nil && !reflect.DeepEqual(got, want):
				t.Errorf("%s, %s: %v, want %v", kindName, formName, got, want)
			}
		}
	}
}
