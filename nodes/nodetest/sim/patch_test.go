package sim_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// buildVariants builds these tests once for all variants. A function that a variant changes begins with a changed copy
// of its body, which runs if DHT_VARIANT has the variant's name.
func buildVariants(t *testing.T, all []variant) (program string) {
	t.Helper()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	byFile := map[string][]variant{}
	for _, v := range all {
		path := filepath.Join(root, filepath.FromSlash(v.file))
		byFile[path] = append(byFile[path], v)
	}
	replaced := map[string]string{}
	for path, variants := range byFile {
		dir := filepath.Dir(path)
		replaced[path] = tempFile(t, patch(t, path, variants))
		replaced[filepath.Join(dir, "variant.go")] = tempFile(t,
			"package "+filepath.Base(dir)+`; import "os"; var activeVariant = os.Getenv("DHT_VARIANT")`)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replaced})
	if err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(t.TempDir(), "variants.exe")
	build := exec.Command("go", "test", "-c", "-vet=off", "-overlay", tempFile(t, string(overlay)), "-o", program, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

// patch returns the text of a file with its variants.
func patch(t *testing.T, path string, variants []variant) string {
	t.Helper()
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, source, 0)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]int{}
	for _, decl := range slices.Backward(file.Decls) { // so that the offsets stay right
		f, ok := decl.(*ast.FuncDecl)
		if !ok {
			continue
		}
		begin := int(f.Body.Lbrace-file.FileStart) + 1
		body := string(source[begin : f.Body.Rbrace-file.FileStart])
		for _, v := range variants {
			if n := strings.Count(body, v.old); n > 0 {
				found[v.name] += n
				source = slices.Insert(source, begin, v.branch(body, f.Type.Results != nil)...)
			}
		}
	}
	for _, v := range variants {
		if n := found[v.name]; n != 1 {
			t.Errorf("the functions of %s contain %q %d times, want 1: update the variant's pattern", v.file, v.old, n)
		}
	}
	return string(source)
}

// branch returns the statement that runs the variant of a function's body.
func (v *variant) branch(body string, hasResults bool) []byte {
	if body = strings.Replace(body, v.old, v.new, 1); !hasResults {
		body += "\nreturn"
	}
	return fmt.Appendf(nil, "\nif activeVariant == %q {%s}\n", v.name, body)
}

func tempFile(t *testing.T, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
