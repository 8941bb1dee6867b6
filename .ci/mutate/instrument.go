//go:build unix

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// A mutant is one way to break one line.
type mutant struct {
	id     int // its position among all mutants, from 1
	file   string
	line   int
	change string
	tests  []*test // those in which it would change something
}

// switchSource is the package that the instrumented files import. The variable MUTANT selects the active mutant. The
// file that MUTANT_TRACE names collects those that would have changed something.
const switchSource = `package mutant

import (
	"cmp"
	"os"
	"reflect"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

var (
	active, _ = strconv.Atoi(os.Getenv("MUTANT"))
	trace, _  = os.OpenFile(os.Getenv("MUTANT_TRACE"), os.O_WRONLY|os.O_APPEND, 0)
	seen      [%d]atomic.Bool
)

func On(id int) bool {
	if trace != nil && !seen[id].Load() && !seen[id].Swap(true) {
		trace.WriteString(strconv.Itoa(id) + "\n")
	}
	return id == active
}

func False[T ~bool](id int, v T) T { return v && T(!On(id)) }
func True[T ~bool](id int, v T) T  { return v || T(On(id)) }

func Zero(id int, d time.Duration) time.Duration {
	if d != 0 && On(id) {
		return 0
	}
	return d
}

func Max[T cmp.Ordered](id int, args ...T) T         { return reduce(id, slices.Max(args), args...) }
func Min[T cmp.Ordered](id int, args ...T) T         { return reduce(id, slices.Min(args), args...) }
func Or[T any](id int, f func(...T) T, args ...T) T  { return reduce(id, f(args...), args...) }
func Later[T any](id int, f func(T, T) T, a, b T) T { return reduce(id, f(a, b), a, b) }

func reduce[T any](first int, result T, args ...T) T {
	for i, arg := range args {
		id := first + i
		matters := id == active || trace != nil && !seen[id].Load()
		if matters && !reflect.DeepEqual(arg, result) && On(id) {
			return arg
		}
	}
	return result
}
`

// switchDir is where that package seems to be, below the root of the module.
const switchDir = "internal/mutant"

// overlayFile is the name of the file for the flag -overlay of the go command.
const overlayFile = "overlay.json"

// writeOverlay writes instrumented copies of the targets and the overlayFile to work, and returns their mutants.
func writeOverlay(o options, work string) (all []*mutant, err error) {
	module, err := output("go", "list", "-m")
	if err != nil {
		return nil, err
	}
	files, err := sourceFiles(o.targets)
	if err != nil {
		return nil, err
	}

	sources := map[string][]byte{}
	packages := map[string]*checkedPackage{}
	for _, file := range files {
		dir := filepath.Dir(file)
		if packages[dir] == nil {
			if packages[dir], err = loadPackage(dir); err != nil {
				return nil, err
			}
		}

		in := &instrumenter{checkedPackage: packages[dir], file: file, mutants: all}
		if o.since != "" {
			if in.isNew, err = newLines(o.since, file); err != nil {
				return nil, err
			}
		}
		if sources[file], err = in.instrument(strings.TrimSpace(module) + "/" + switchDir); err != nil {
			return nil, err
		}
		all = in.mutants
	}
	sources[switchDir+"/mutant.go"] = fmt.Appendf(nil, switchSource, len(all)+1)

	replace := map[string]string{} // the go command resolves relative paths
	for file, source := range sources {
		replace[file] = filepath.Join(work, fmt.Sprint(len(replace), ".go"))
		if err := os.WriteFile(replace[file], source, 0o600); err != nil {
			return nil, err
		}
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": replace}) // strings always encode
	return all, os.WriteFile(filepath.Join(work, overlayFile), overlay, 0o600)
}

// sourceFiles returns the named files, and those directly in the named directories.
func sourceFiles(targets []string) (files []string, err error) {
	for _, target := range targets {
		if strings.HasSuffix(target, ".go") {
			files = append(files, filepath.Clean(target))
			continue
		}

		list, err := output("go", "list", "-f", `{{range .GoFiles}}{{.}} {{end}}`, "./"+target)
		if err != nil {
			return nil, err
		}
		for name := range strings.FieldsSeq(list) {
			files = append(files, filepath.Join(target, name))
		}
	}
	return files, nil
}

// hunk matches the first line and the number of lines that a hunk of a diff has in the new file.
var hunk = regexp.MustCompile(`(?m)^@@ \S+ \+(\d+)(?:,(\d+))?`)

// newLines returns the numbers of the lines that a file has gained since a commit.
func newLines(commit, file string) (map[int]bool, error) {
	diff, err := output("git", "diff", "-U0", commit, "--", file)
	lines := map[int]bool{}
	for _, m := range hunk.FindAllStringSubmatch(diff, -1) {
		first, _ := strconv.Atoi(m[1]) // the pattern admits only digits
		count, _ := strconv.Atoi(cmp.Or(m[2], "1"))
		for i := range count {
			lines[first+i] = true
		}
	}
	return lines, err
}

var (
	// Skipping these calls only hangs, races or logs less.
	plumbing = regexp.MustCompile(
		`^(panic|close|cancel)\(|\.(R?Lock|R?Unlock|Wait|Debug|Info|Warn|Error|Stop)\(|\.Done\(\)`)
	errCheck = regexp.MustCompile(`^err [!=]= nil$`)
	// The arguments of these functions appear only in messages.
	formatting = regexp.MustCompile(`^(fmt|prose|slog)\.`)
)

// instrumenter adds a switch for each mutant to one file. It keeps every token on its line.
type instrumenter struct {
	*checkedPackage
	file    string
	isNew   map[int]bool // the lines to mutate; nil for all
	mutants []*mutant    // also those of earlier files

	source        []byte
	before, after map[int]string // the text to insert, by the offset of a node's start or end
}

// instrument returns the changed source, which imports switchPath.
func (in *instrumenter) instrument(switchPath string) (_ []byte, err error) {
	in.source, err = os.ReadFile(in.file)
	if err != nil {
		return nil, err
	}
	tree := in.files[in.file]
	if tree == nil {
		return nil, fmt.Errorf("%s is a test, or is not built for this system", in.file)
	}

	in.before = map[int]string{}
	in.after = map[int]string{}
	ast.Inspect(tree, in.visit)
	if len(in.before) == 0 {
		return in.source, nil
	}

	in.after[in.offset(tree.Name.End())] = "; import " + strconv.Quote(switchPath)
	var out bytes.Buffer
	for i, b := range in.source {
		out.WriteString(in.after[i] + in.before[i])
		out.WriteByte(b)
	}
	return out.Bytes(), nil
}

func (in *instrumenter) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.GenDecl:
		return n.Tok != token.CONST
	case *ast.IfStmt:
		in.neverTrue(n.Cond)
		in.dropCall(n.Init)
	case *ast.CallExpr:
		in.mutateCall(n)
	case *ast.SwitchStmt:
		for _, clause := range n.Body.List {
			for _, cond := range clause.(*ast.CaseClause).List {
				if n.Tag == nil {
					in.neverTrue(cond)
				}
			}
		}
	case *ast.BinaryExpr:
		for _, term := range []ast.Expr{n.X, n.Y} {
			if n.Op == token.LOR {
				in.neverTrue(term)
			} else if n.Op == token.LAND && operator(term) != token.LAND {
				in.add(term, "is always true", "mutant.True(%d, ", ")")
			}
		}
	case *ast.BlockStmt:
		in.skipEach(n.List)
	case *ast.CaseClause:
		in.skipEach(n.Body)
	}
	return true
}

// neverTrue mutates a condition, unless it is a disjunction, whose terms are mutated one by one.
func (in *instrumenter) neverTrue(e ast.Expr) {
	if operator(e) != token.LOR {
		in.add(e, "is never true", "mutant.False(%d, ", ")")
	}
}

func (in *instrumenter) skipEach(list []ast.Stmt) {
	for _, s := range list {
		if hasEffect(s) && !plumbing.MatchString(in.text(s)) {
			in.add(s, "is skipped", "if !mutant.On(%d) { ", " }")
		}
	}
}

// add adds a mutant that wraps n in open and end. open is a format for its ID.
func (in *instrumenter) add(n ast.Node, effect, open, end string) {
	if in.isChosen(n) && !errCheck.MatchString(in.text(n)) {
		in.wrap(n, in.record(n, effect), open, end)
	}
}

// isChosen reports whether n begins on a line that is to be mutated.
func (in *instrumenter) isChosen(n ast.Node) bool {
	return in.isNew == nil || in.isNew[in.positions.Position(n.Pos()).Line]
}

// record lists a new mutant of n, and returns its ID.
func (in *instrumenter) record(n ast.Node, effect string) int {
	m := &mutant{
		id:     len(in.mutants) + 1,
		file:   in.file,
		line:   in.positions.Position(n.Pos()).Line,
		change: fmt.Sprintf("`%.90s` %s", in.text(n), effect),
	}
	in.mutants = append(in.mutants, m)
	return m.id
}

func (in *instrumenter) wrap(n ast.Node, id int, open, end string) {
	in.before[in.offset(n.Pos())] += fmt.Sprintf(open, id)
	in.after[in.offset(n.End())] = end + in.after[in.offset(n.End())]
}

func (in *instrumenter) offset(p token.Pos) int { return in.positions.Position(p).Offset }

// text returns the source of n on one line.
func (in *instrumenter) text(n ast.Node) string {
	return strings.Join(strings.Fields(string(in.source[in.offset(n.Pos()):in.offset(n.End())])), " ")
}

func operator(e ast.Expr) token.Token {
	if b, ok := ast.Unparen(e).(*ast.BinaryExpr); ok {
		return b.Op
	}
	return token.ILLEGAL
}

// hasEffect reports whether s is a call, or changes a field or an element.
func hasEffect(s ast.Stmt) bool {
	switch s := s.(type) {
	case *ast.ExprStmt:
		_, isCall := s.X.(*ast.CallExpr)
		return isCall
	case *ast.IncDecStmt:
		_, isVariable := s.X.(*ast.Ident)
		return !isVariable
	case *ast.AssignStmt:
		name, isVariable := s.Lhs[0].(*ast.Ident)
		discardsResult := isVariable && name.Name == "_" && len(s.Lhs) == 1
		return !isVariable || discardsResult
	}
	return false
}
