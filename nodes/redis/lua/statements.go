package lua

import (
	"slices"
	"strconv"

	"github.com/yuin/gopher-lua/ast"
)

// This file is the part of the [rewriter] that handles statements. A new node takes its line numbers from the code that
// it replaces. That code is the second argument of the helpers at(node, pos), ident(name, pos) and
// call(name, pos, args...), and supplies nothing else.

// block rewrites a list of statements.
func (r *rewriter) block(stmts []ast.Stmt) (rewritten []ast.Stmt) {
	defer r.enter()()
	for _, stmt := range stmts {
		if s, ok := stmt.(*ast.LocalAssignStmt); ok && localFunction(s) != nil {
			// A local function must see its own name, so it cannot be wrapped in the call that counts its memory. A
			// separate statement counts it.
			r.function(localFunction(s))
			rewritten = append(rewritten, s, countStmt(s.Names[0], s))
		} else {
			rewritten = append(rewritten, r.stmt(stmt))
		}
	}
	return rewritten
}

// stmt returns the rewritten form of stmt, which it may modify in place.
func (r *rewriter) stmt(stmt ast.Stmt) ast.Stmt {
	switch s := stmt.(type) {
	case *ast.AssignStmt:
		return r.assign(s)
	case *ast.LocalAssignStmt:
		r.exprs(s.Exprs)
		padValues(s)
	case *ast.FuncCallStmt:
		s.Expr = r.expr(s.Expr)
	case *ast.DoBlockStmt:
		s.Stmts = r.block(s.Stmts)
	case *ast.WhileStmt:
		s.Condition = r.expr(s.Condition)
		s.Stmts = r.loopBody(s.Stmts, s)
	case *ast.RepeatStmt:
		s.Condition = r.expr(s.Condition)
		s.Stmts = r.loopBody(s.Stmts, s)
	case *ast.IfStmt:
		s.Condition = r.expr(s.Condition)
		s.Then = r.block(s.Then)
		s.Else = r.block(s.Else)
	case *ast.NumberForStmt:
		s.Init = r.bound(s.Init, "initial value")
		s.Limit = r.bound(s.Limit, "limit")
		s.Step = r.bound(s.Step, "step")
		s.Stmts = r.loopBody(s.Stmts, s)
	case *ast.GenericForStmt:
		return r.genericFor(s)
	case *ast.FuncDefStmt:
		return r.assign(asAssignment(s))
	case *ast.ReturnStmt:
		r.exprs(s.Exprs)
	}
	return stmt
}

// localFunction returns the function of "local function f", or nil. The parser sets the last line only for this
// form, and not for "local f = function", whose body does not see the new f.
func localFunction(s *ast.LocalAssignStmt) *ast.FunctionExpr {
	if len(s.Exprs) != 1 || s.LastLine() == 0 {
		return nil
	}
	f, _ := s.Exprs[0].(*ast.FunctionExpr)
	return f
}

// asAssignment turns "function a.b:c()" into "a.b.c = function(self)".
func asAssignment(s *ast.FuncDefStmt) *ast.AssignStmt {
	target := s.Name.Func
	if target == nil {
		target = at(&ast.AttrGetExpr{Object: s.Name.Receiver, Key: at(&ast.StringExpr{Value: s.Name.Method}, s)}, s)
		s.Func.ParList.Names = append([]string{"self"}, s.Func.ParList.Names...)
	}
	return at(&ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{s.Func}}, s)
}

// padValues gives each name of s an explicit value, and returns s. The missing values become the variable nameNil,
// which is always nil, because gopher-lua compiles a literal or implied nil incorrectly; see [rewriter.expr]. If the
// last value is a call or "...", it supplies the missing values itself.
func padValues(s *ast.LocalAssignStmt) *ast.LocalAssignStmt {
	if n := len(s.Exprs); n == 0 || !isMultiple(s.Exprs[n-1]) {
		for len(s.Exprs) < len(s.Names) {
			s.Exprs = append(s.Exprs, ident(nameNil, s))
		}
	}
	return s
}

// declare adds a temporary variable to s, and returns a reference to it. Its name, such as "(0)", is not a valid
// identifier, so it cannot clash with the script's own.
func declare(s *ast.LocalAssignStmt) ast.Expr {
	name := "(" + strconv.Itoa(len(s.Names)) + ")"
	s.Names = append(s.Names, name)
	return ident(name, s)
}

// bind adds a temporary variable with the given value to s, all of whose variables must have values already.
func bind(s *ast.LocalAssignStmt, value ast.Expr) ast.Expr {
	s.Exprs = append(s.Exprs, value)
	return declare(s)
}

// assign rewrites an assignment. gopher-lua may write to a local variable while the right-hand side still needs its old
// value, as in "a, b = b, a", so most assignments go through temporaries.
func (r *rewriter) assign(s *ast.AssignStmt) ast.Stmt {
	for _, target := range s.Lhs {
		if field, ok := target.(*ast.AttrGetExpr); ok {
			field.Object = single(r.expr(field.Object))
			field.Key = single(r.expr(field.Key))
		}
	}
	r.exprs(s.Rhs)

	if len(s.Lhs) == 1 && len(s.Rhs) == 1 {
		switch s.Rhs[0].(type) {
		case *ast.IdentExpr, ast.ConstExpr, *ast.ArithmeticOpExpr: // these write their result last
			return store(s.Lhs[0], s.Rhs[0])
		}
		// Setting a field overwrites no local variable. The value may become the last argument of a call, where it
		// must not expand to several.
		if _, isField := s.Lhs[0].(*ast.AttrGetExpr); isField {
			return store(s.Lhs[0], single(s.Rhs[0]))
		}
	}
	return throughTemporaries(s)
}

// throughTemporaries returns a block that evaluates all operands of s, and then stores from right to left, as Lua does.
// For example, "t[k], x = a, b" becomes
//
//	do local t0, t1, t2, t3 = t, k, a, b; x = t3; t0[t1] = t2 end
func throughTemporaries(s *ast.AssignStmt) ast.Stmt {
	temps := at(&ast.LocalAssignStmt{}, s)
	for _, target := range s.Lhs {
		if field, ok := target.(*ast.AttrGetExpr); ok {
			field.Object = bind(temps, field.Object)
			if !isString(field.Key) {
				field.Key = bind(temps, field.Key)
			}
		}
	}

	// Targets and values need not match in number, so they are not bound in pairs.
	var stores []ast.Stmt
	for _, target := range s.Lhs {
		stores = append(stores, store(target, declare(temps)))
	}
	temps.Exprs = append(temps.Exprs, s.Rhs...)

	slices.Reverse(stores)
	return at(&ast.DoBlockStmt{Stmts: append([]ast.Stmt{padValues(temps)}, stores...)}, s)
}

// store returns a statement that assigns one value. Unless its key is a string constant, a field is set by a call of
// nameSet, because the key may belong in the table's [sparse] part.
func store(target, value ast.Expr) ast.Stmt {
	if field, ok := target.(*ast.AttrGetExpr); ok && !isString(field.Key) {
		return at(&ast.FuncCallStmt{Expr: call(nameSet, target, field.Object, field.Key, value)}, target)
	}
	return at(&ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{value}}, target)
}

// bound rewrites the initial value, limit or step of a numeric for loop, so that it may be a numeric string. role says
// which of the three it is, for an error message.
func (r *rewriter) bound(expr ast.Expr, role string) ast.Expr {
	expr = r.expr(expr)
	switch expr.(type) {
	case nil, *ast.NumberExpr:
		return expr
	}
	return call(nameFor, expr, expr, at(&ast.StringExpr{Value: role}, expr))
}

// genericFor rewrites a for-in loop so that it gets exactly three values: the iterator, its state and the first control
// value. In "for k, v in next, t" gopher-lua would leave the third uninitialized.
func (r *rewriter) genericFor(s *ast.GenericForStmt) ast.Stmt {
	r.exprs(s.Exprs)
	s.Stmts = r.loopBody(s.Stmts, s)
	// The compiler takes all three values from a single call, such as pairs(t).
	if len(s.Exprs) == 1 && isMultiple(s.Exprs[0]) {
		return s
	}
	temps := at(&ast.LocalAssignStmt{Exprs: s.Exprs}, s)
	s.Exprs = []ast.Expr{declare(temps), declare(temps), declare(temps)}
	return at(&ast.DoBlockStmt{Stmts: []ast.Stmt{padValues(temps), s}}, s)
}

// loopBody rewrites the body of a loop. On break, gopher-lua closes captured variables only if one of them belongs
// to the body's outermost block. So a body that contains a function begins with
//
//	local v if false then v = function() return v end end
func (r *rewriter) loopBody(stmts []ast.Stmt, loop ast.Stmt) []ast.Stmt {
	before := r.functions
	stmts = r.block(stmts)
	if r.functions == before {
		return stmts
	}

	temps := at(&ast.LocalAssignStmt{}, loop)
	v := declare(temps)
	body := []ast.Stmt{at(&ast.ReturnStmt{Exprs: []ast.Expr{v}}, loop)}
	capture := store(v, at(&ast.FunctionExpr{ParList: &ast.ParList{}, Stmts: body}, loop))
	never := at(&ast.IfStmt{Condition: at(&ast.FalseExpr{}, loop), Then: []ast.Stmt{capture}}, loop)
	return append([]ast.Stmt{padValues(temps), never}, stmts...)
}
