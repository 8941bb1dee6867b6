// Command vet runs the checks of go vet on source code alone. To check code for another operating system, go vet first
// compiles the standard library and every dependency, which takes many times as long. This command reads only their
// declarations, and empties the bodies of their functions.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/analysis/suite/vet"
	"golang.org/x/tools/go/packages"
)

var errFindings = errors.New("there are findings")

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "vet:", err)
		os.Exit(1)
	}
}

func run(patterns []string) error {
	ours, err := load(patterns)
	if err != nil {
		return err
	}
	graph, err := checker.Analyze(vet.Suite, ours, nil)
	if err != nil {
		return fmt.Errorf("analyze: %w", err)
	}
	if err := graph.PrintText(os.Stderr, 0); err != nil {
		return fmt.Errorf("print the findings: %w", err)
	}
	for _, action := range graph.Roots {
		if action.Err != nil || len(action.Diagnostics) > 0 {
			return errFindings
		}
	}
	return nil
}

// load type-checks the packages that match patterns, with their tests. Only the files below the working directory keep
// the bodies of their functions.
func load(patterns []string) ([]*packages.Package, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, fmt.Errorf("find the module: %w", err)
	}
	ours, err := packages.Load(&packages.Config{Mode: packages.LoadAllSyntax | packages.NeedModule, Tests: true,
		ParseFile: parserBelow(root)}, patterns...)
	if err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}

	// Report only this module's errors, because the emptied functions cause errors in the other modules.
	var faults []error
	for p := range packages.Postorder(ours) {
		if p.Module != nil && p.Module.Main && !strings.HasSuffix(p.ID, ".test") {
			for _, fault := range p.Errors {
				faults = append(faults, fault)
			}
		}
		// Clear the flag, or the checks would skip every package that has errors or depends on one that has.
		p.IllTyped = false // a package with emptied functions has errors, such as unused imports
	}
	return ours, errors.Join(faults...)
}

type parseFunc = func(files *token.FileSet, path string, source []byte) (*ast.File, error)

// parserBelow parses the files below root whole, and leaves the functions of all others empty.
func parserBelow(root string) parseFunc {
	return func(files *token.FileSet, path string, source []byte) (*ast.File, error) {
		file, err := parser.ParseFile(files, path, source, parser.AllErrors|parser.ParseComments)
		if file != nil && !strings.HasPrefix(path, root+string(filepath.Separator)) {
			for _, decl := range file.Decls {
				if f, ok := decl.(*ast.FuncDecl); ok && f.Body != nil {
					f.Body.List = nil
				}
			}
		}
		return file, err
	}
}
