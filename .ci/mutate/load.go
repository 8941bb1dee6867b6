//go:build unix

package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"strings"
)

// checkedPackage is the syntax of a package, with the types of its expressions.
type checkedPackage struct {
	positions *token.FileSet
	files     map[string]*ast.File
	info      *types.Info
}

// loadPackage parses and type-checks the package in dir, without its tests.
func loadPackage(dir string) (*checkedPackage, error) {
	names, err := sourceFiles([]string{dir})
	if err != nil {
		return nil, err
	}

	p := &checkedPackage{
		positions: token.NewFileSet(),
		files:     map[string]*ast.File{},
		info:      &types.Info{Types: map[ast.Expr]types.TypeAndValue{}},
	}
	var trees []*ast.File
	for _, name := range names {
		if p.files[name], err = parser.ParseFile(p.positions, name, nil, 0); err != nil {
			return nil, err
		}
		trees = append(trees, p.files[name])
	}

	exports, err := exportFiles(dir)
	if err != nil {
		return nil, err
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	config := types.Config{Importer: importer.ForCompiler(p.positions, "gc", open)}
	if _, err := config.Check(dir, p.positions, trees, p.info); err != nil {
		return nil, fmt.Errorf("check the types of %s: %w", dir, err)
	}
	return p, nil
}

// exportFiles returns the compiler's export data for each package on which the one in dir depends, by import path.
func exportFiles(dir string) (map[string]string, error) {
	list, err := output("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./"+dir)
	files := map[string]string{}
	for line := range strings.Lines(list) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	return files, err
}
