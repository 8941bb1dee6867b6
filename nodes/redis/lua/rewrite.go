package lua

import (
	"strconv"
	"strings"

	"github.com/yuin/gopher-lua/ast"
)

// Names that a rewritten script uses. They are not valid identifiers, so they cannot clash with the script's own.
const (
	nameConcat = "(concat)" // a..b..c
	nameTable  = "(table)"  // completes a table constructor
	nameKey    = "(key)"    // a computed key in a table constructor
	nameGet    = "(get)"    // t[k]
	nameSet    = "(set)"    // t[k] = v
	nameLength = "(length)" // #v
	nameMod    = "(mod)"    // a % b
	namePow    = "(pow)"    // a ^ b
	nameFor    = "(for)"    // converts a bound of a numeric for loop
	nameCount  = "(count)"  // counts the memory of a new function, or of the table arg
	nameNil    = "(nil)"    // a local variable of the chunk that is always nil
)

// rewriter transforms a syntax tree before gopher-lua compiles it. Operations that allocate memory, or whose result
// in gopher-lua differs from Lua 5.1, become calls of Go functions. Constructs that gopher-lua compiles incorrectly
// become simpler ones. TestDo_MatchesRedis checks the result.
type rewriter struct {
	// gotoAlias is set for a script that uses "goto" as a name. Lua 5.1 allows that, but gopher-lua has a keyword goto.
	// Such a script is parsed with the alias in place of every "goto", and stringConstant changes its strings back.
	gotoAlias string

	depth     int
	functions int // function bodies seen so far
	args      int // uses of the name arg seen so far
	constants int // literals and names seen so far
}

const (
	maxNesting = 1000 // of expressions and blocks
	// gopher-lua stores the items of a table constructor in groups of listGroup, and can number 511 groups.
	listGroup    = 50
	maxListItems = 511 * listGroup
)

// chunk rewrites a whole script, and declares the variable nameNil before it.
func (r *rewriter) chunk(stmts []ast.Stmt) []ast.Stmt {
	return append([]ast.Stmt{&ast.LocalAssignStmt{Names: []string{nameNil}}}, r.block(stmts)...)
}

// enter descends one level, and returns a function that ascends again. Like the compiler, it panics on an error.
func (r *rewriter) enter() (leave func()) {
	r.depth++
	if r.depth > maxNesting {
		panic("chunk has too many syntax levels")
	}
	return func() { r.depth-- }
}

func (r *rewriter) exprs(list []ast.Expr) {
	for i, expr := range list {
		list[i] = r.expr(expr)
	}
}

// expr returns the rewritten form of expr, which it may modify in place.
func (r *rewriter) expr(expr ast.Expr) ast.Expr {
	if expr == nil {
		return nil
	}
	defer r.enter()()

	switch e := expr.(type) {
	case *ast.NilExpr:
		// gopher-lua merges adjacent instructions that load nil, even if a jump lands between them. Reading a variable
		// that is always nil avoids those instructions.
		return ident(nameNil, e)
	case *ast.NumberExpr:
		r.constants++
		e.Value = decimalLiteral(e.Value)
	case *ast.StringExpr:
		e.Value = r.stringConstant(e.Value)
	case *ast.IdentExpr:
		r.constants++
		if e.Value == "arg" {
			r.args++
		}
	case *ast.AttrGetExpr:
		e.Object = r.expr(e.Object)
		e.Key = r.expr(e.Key)
		// Large integer keys are kept in the table's [sparse] part, where gopher-lua would not look, so the access
		// becomes a call. A string constant and the literal 1 are never there, and need no call.
		if !isString(e.Key) && !isOne(e.Key) {
			return call(nameGet, e, e.Object, single(e.Key))
		}
	case *ast.TableExpr:
		return r.table(e)
	case *ast.FuncCallExpr:
		e.Func = r.expr(e.Func)
		e.Receiver = r.expr(e.Receiver)
		e.Method = r.stringConstant(e.Method)
		r.exprs(e.Args)
	case *ast.LogicalOpExpr:
		e.Lhs = r.expr(e.Lhs)
		e.Rhs = r.expr(e.Rhs)
	case *ast.RelationalOpExpr:
		e.Lhs = r.expr(e.Lhs)
		e.Rhs = r.expr(e.Rhs)
	case *ast.ArithmeticOpExpr:
		e.Lhs = r.expr(e.Lhs)
		e.Rhs = r.expr(e.Rhs)
		switch e.Operator {
		case "%":
			return call(nameMod, e, e.Lhs, single(e.Rhs))
		case "^":
			return call(namePow, e, e.Lhs, single(e.Rhs))
		}
	case *ast.UnaryMinusOpExpr:
		e.Expr = r.expr(e.Expr)
	case *ast.UnaryNotOpExpr:
		e.Expr = r.expr(e.Expr)
	case *ast.UnaryLenOpExpr:
		return call(nameLength, e, single(r.expr(e.Expr)))
	case *ast.FunctionExpr:
		r.function(e)
		return call(nameCount, e, e)
	case *ast.StringConcatOpExpr:
		return r.concat(e)
	}
	return expr
}

// function rewrites the body of e. Lua 5.1 gives a variadic function its arguments in a new table, arg.
func (r *rewriter) function(e *ast.FunctionExpr) {
	r.functions++
	before := r.args
	e.Stmts = r.block(e.Stmts)
	// The table is counted only if the body mentions arg, which has then raised r.args.
	if e.ParList.HasVargs && r.args > before {
		e.Stmts = append([]ast.Stmt{countStmt("arg", e)}, e.Stmts...)
	}
}

// countStmt returns a statement that counts the memory of a variable's value.
func countStmt(name string, pos ast.PositionHolder) ast.Stmt {
	return at(&ast.FuncCallStmt{Expr: call(nameCount, pos, ident(name, pos))}, pos)
}

// stringConstant returns a string constant as the script spelled it.
func (r *rewriter) stringConstant(s string) string {
	r.constants++
	if r.gotoAlias == "" {
		return s
	}
	return strings.ReplaceAll(s, r.gotoAlias, "goto")
}

// decimalLiteral returns a numeric literal in a form that gopher-lua reads correctly. It would read 0010 as octal.
func decimalLiteral(literal string) string {
	n, ok := parseNumber(literal)
	if !ok {
		panic("malformed number near '" + literal + "'")
	}
	return strconv.FormatFloat(n, 'e', -1, 64)
}

// concat turns a..b..c into one call.
func (r *rewriter) concat(e *ast.StringConcatOpExpr) ast.Expr {
	parts := []ast.Expr{r.expr(e.Lhs)}
	rest := e.Rhs
	for next, ok := rest.(*ast.StringConcatOpExpr); ok; next, ok = rest.(*ast.StringConcatOpExpr) {
		parts = append(parts, r.expr(next.Lhs))
		rest = next.Rhs
	}
	// Only the last argument of a call can expand to several values, so only that one needs single.
	return call(nameConcat, e, append(parts, single(r.expr(rest)))...)
}

// table turns a constructor into a call of [machine.completeTable]. Items are the fields without a key. A final call or
// "..." is passed as further arguments, because the number of its values is not known yet.
func (r *rewriter) table(e *ast.TableExpr) ast.Expr {
	var keyed, items []*ast.Field
	var tail []ast.Expr
	for i, field := range e.Fields {
		field.Key = r.expr(field.Key)
		field.Value = r.expr(field.Value)
		switch {
		case field.Key != nil:
			if !isString(field.Key) {
				// A computed key may be a large integer. nameKey disguises it, so that gopher-lua does not grow a slice
				// up to it.
				field.Key = call(nameKey, e, single(field.Key))
			}
			single(field.Value)
			keyed = append(keyed, field)
		case i == len(e.Fields)-1 && isMultiple(field.Value):
			tail = []ast.Expr{field.Value}
			e.Fields = e.Fields[:i]
		default:
			single(field.Value)
			items = append(items, field)
		}
	}

	if len(items) > maxListItems {
		panic("too many items in a constructor")
	}
	// In gopher-lua, a keyed field after a full group would overwrite that group, so put the keyed fields first.
	if len(items) >= listGroup {
		e.Fields = append(keyed, items...)
	}

	count := &ast.NumberExpr{Value: strconv.Itoa(len(items))}
	return call(nameTable, e, append([]ast.Expr{e, at(count, e)}, tail...)...)
}

func isString(expr ast.Expr) bool {
	_, ok := expr.(*ast.StringExpr)
	return ok
}

// isOne reports whether expr is the literal 1. That key is never sparse, so KEYS[1] needs no call.
func isOne(expr ast.Expr) bool {
	n, ok := expr.(*ast.NumberExpr)
	return ok && n.Value == decimalLiteral("1")
}

// isMultiple reports whether expr yields any number of values at the end of a list.
func isMultiple(expr ast.Expr) bool {
	switch e := expr.(type) {
	case *ast.FuncCallExpr:
		return !e.AdjustRet
	case *ast.Comma3Expr:
		return !e.AdjustRet
	}
	return false
}

// single limits expr to one value, as parentheses do, and returns it.
func single(expr ast.Expr) ast.Expr {
	switch e := expr.(type) {
	case *ast.FuncCallExpr:
		e.AdjustRet = true
	case *ast.Comma3Expr:
		e.AdjustRet = true
	}
	return expr
}

// call returns a call of a function such as nameGet, which yields exactly one value.
func call(name string, pos ast.PositionHolder, args ...ast.Expr) ast.Expr {
	return at(&ast.FuncCallExpr{Func: ident(name, pos), Args: args, AdjustRet: true}, pos)
}

func ident(name string, pos ast.PositionHolder) ast.Expr { return at(&ast.IdentExpr{Value: name}, pos) }

// at gives node the line numbers of pos, and returns it.
func at[T ast.PositionHolder](node T, pos ast.PositionHolder) T {
	node.SetLine(pos.Line())
	node.SetLastLine(pos.LastLine())
	return node
}
