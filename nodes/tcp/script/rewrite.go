package script

import (
	"errors"
	"strconv"

	"github.com/yuin/gopher-lua/ast"
)

// Functions that a rewritten script calls. No script can name them.
const (
	nameConcat = "(concat)" // joins strings
	nameTable  = "(table)"  // returns a new table as it is
	nameSet    = "(set)"    // writes into a table, by a key that only the run knows
	nameKey    = "(key)"    // returns such a key of a new table as it is
)

// rewriter changes a chunk so that what may take much memory in one instruction is counted.
type rewriter struct{ depth int }

// mostNested is how many expressions and blocks may stand within each other.
const mostNested = 1000

var errNested = errors.New("chunk has too many syntax levels")

func rewrite(chunk []ast.Stmt) (err error) {
	defer func() {
		if r := recover(); r == any(errNested) {
			err = errNested
		} else if r != nil {
			panic(r)
		}
	}()
	new(rewriter).block(chunk)
	return nil
}

// enter goes a level down; what it returns goes back.
func (r *rewriter) enter() (leave func()) {
	if r.depth++; r.depth > mostNested {
		panic(errNested)
	}
	return func() { r.depth-- }
}

func (r *rewriter) block(stmts []ast.Stmt) {
	defer r.enter()()
	for i, stmt := range stmts {
		stmts[i] = r.stmt(stmt)
	}
}

func (r *rewriter) stmt(stmt ast.Stmt) ast.Stmt {
	switch s := stmt.(type) {
	case *ast.AssignStmt:
		r.exprs(s.Lhs)
		r.exprs(s.Rhs)
		return assign(s)
	case *ast.LocalAssignStmt:
		r.exprs(s.Exprs)
	case *ast.FuncCallStmt:
		s.Expr = r.expr(s.Expr)
	case *ast.DoBlockStmt:
		r.block(s.Stmts)
	case *ast.WhileStmt:
		s.Condition = r.expr(s.Condition)
		r.block(s.Stmts)
	case *ast.RepeatStmt:
		s.Condition = r.expr(s.Condition)
		r.block(s.Stmts)
	case *ast.IfStmt:
		s.Condition = r.expr(s.Condition)
		r.block(s.Then)
		r.block(s.Else)
	case *ast.NumberForStmt:
		s.Init, s.Limit, s.Step = r.expr(s.Init), r.expr(s.Limit), r.expr(s.Step)
		r.block(s.Stmts)
	case *ast.GenericForStmt:
		r.exprs(s.Exprs)
		r.block(s.Stmts)
	case *ast.FuncDefStmt:
		r.block(s.Func.Stmts)
	case *ast.ReturnStmt:
		r.exprs(s.Exprs)
	}
	return stmt
}

func (r *rewriter) exprs(list []ast.Expr) {
	for i, expr := range list {
		list[i] = r.expr(expr)
	}
}

func (r *rewriter) expr(expr ast.Expr) ast.Expr {
	if expr == nil {
		return nil
	}
	defer r.enter()()
	switch e := expr.(type) {
	case *ast.AttrGetExpr:
		e.Object, e.Key = r.expr(e.Object), r.expr(e.Key)
	case *ast.TableExpr:
		for _, field := range e.Fields {
			field.Key, field.Value = r.expr(field.Key), r.expr(field.Value)
			if _, named := field.Key.(*ast.StringExpr); field.Key != nil && !named {
				field.Key = call(nameKey, e, field.Key)
			}
		}
		return call(nameTable, e, e)
	case *ast.FuncCallExpr:
		e.Func, e.Receiver = r.expr(e.Func), r.expr(e.Receiver)
		r.exprs(e.Args)
	case *ast.LogicalOpExpr:
		e.Lhs, e.Rhs = r.expr(e.Lhs), r.expr(e.Rhs)
	case *ast.RelationalOpExpr:
		e.Lhs, e.Rhs = r.expr(e.Lhs), r.expr(e.Rhs)
	case *ast.ArithmeticOpExpr:
		e.Lhs, e.Rhs = r.expr(e.Lhs), r.expr(e.Rhs)
	case *ast.UnaryMinusOpExpr:
		e.Expr = r.expr(e.Expr)
	case *ast.UnaryNotOpExpr:
		e.Expr = r.expr(e.Expr)
	case *ast.UnaryLenOpExpr:
		e.Expr = r.expr(e.Expr)
	case *ast.FunctionExpr:
		r.block(e.Stmts)
	case *ast.StringConcatOpExpr:
		return r.concat(e)
	}
	return expr
}

// concat makes one call of a..b..c.
func (r *rewriter) concat(e *ast.StringConcatOpExpr) ast.Expr {
	parts := []ast.Expr{r.expr(e.Lhs)}
	rest := e.Rhs
	for next, ok := rest.(*ast.StringConcatOpExpr); ok; next, ok = rest.(*ast.StringConcatOpExpr) {
		parts, rest = append(parts, r.expr(next.Lhs)), next.Rhs
	}
	return call(nameConcat, e, append(parts, single(r.expr(rest)))...)
}

// single is an expression of which only the first value counts, where it stands last in a list.
func single(expr ast.Expr) ast.Expr {
	switch e := expr.(type) {
	case *ast.FuncCallExpr:
		e.AdjustRet = true
	case *ast.Comma3Expr:
		e.AdjustRet = true
	}
	return expr
}

// call calls one of our functions where at stands.
func call(name string, at ast.PositionHolder, args ...ast.Expr) *ast.FuncCallExpr {
	f := &ast.IdentExpr{Value: name}
	c := &ast.FuncCallExpr{Func: f, Args: args, AdjustRet: true}
	place(f, at)
	place(c, at)
	return c
}

// assign lets (set) do what writes by a key that is not in the text. All that the statement needs is worked out
// first, as Lua does.
func assign(s *ast.AssignStmt) ast.Stmt {
	known := true
	for _, target := range s.Lhs {
		known = known && !dynamic(target)
	}
	if known {
		return s
	}
	if at, ok := s.Lhs[0].(*ast.AttrGetExpr); ok && len(s.Lhs) == 1 && len(s.Rhs) == 1 {
		return set(s, at.Object, at.Key, single(s.Rhs[0]))
	}
	block, first := &ast.DoBlockStmt{}, &ast.LocalAssignStmt{}
	place(block, s)
	place(first, s)
	block.Stmts = append(block.Stmts, first)
	local := func(kind string, i int) *ast.IdentExpr {
		id := &ast.IdentExpr{Value: "(" + kind + strconv.Itoa(i) + ")"}
		place(id, s)
		return id
	}
	for i, target := range s.Lhs {
		if at, ok := target.(*ast.AttrGetExpr); ok {
			first.Names = append(first.Names, local("table", i).Value, local("key", i).Value)
			first.Exprs = append(first.Exprs, single(at.Object), single(at.Key))
		}
	}
	for i, target := range s.Lhs {
		first.Names = append(first.Names, local("value", i).Value)
		if _, ok := target.(*ast.AttrGetExpr); ok {
			block.Stmts = append(block.Stmts, set(s, local("table", i), local("key", i), local("value", i)))
			continue
		}
		one := &ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{local("value", i)}}
		place(one, s)
		block.Stmts = append(block.Stmts, one)
	}
	first.Exprs = append(first.Exprs, s.Rhs...)
	return block
}

func place(node, at ast.PositionHolder) {
	node.SetLine(at.Line())
	node.SetLastLine(at.LastLine())
}

func set(s *ast.AssignStmt, args ...ast.Expr) ast.Stmt {
	stmt := &ast.FuncCallStmt{Expr: call(nameSet, s, args...)}
	place(stmt, s)
	return stmt
}

// dynamic reports whether a target of an assignment is a field that the text does not name.
func dynamic(target ast.Expr) bool {
	at, ok := target.(*ast.AttrGetExpr)
	if ok {
		_, named := at.Key.(*ast.StringExpr)
		ok = !named
	}
	return ok
}
