//go:build unix

package main

import (
	"fmt"
	"go/ast"
)

// reducers maps each function that returns one of its arguments to the start of the call that replaces it. A built-in
// function is no value, so its name becomes a comment. The others are passed on, which keeps their imports in use.
var reducers = map[string]string{
	"max":         "mutant.Max(%d /*",
	"min":         "mutant.Min(%d /*",
	"cmp.Or":      "mutant.Or(%d, ",
	"times.Later": "mutant.Later(%d, ",
}

// dropCall mutates the call in "if err := f(); …", so that it seems to have succeeded.
func (in *instrumenter) dropCall(init ast.Stmt) {
	s, ok := init.(*ast.AssignStmt)
	if !ok || len(s.Lhs) != 1 {
		return
	}
	if call, ok := s.Rhs[0].(*ast.CallExpr); ok && in.hasType(call, "error") {
		in.add(call, "is not called", "func() error { if mutant.On(%d) { return nil }; return ", " }()")
	}
}

// mutateCall adds the mutants of a call's arguments.
func (in *instrumenter) mutateCall(call *ast.CallExpr) {
	isConversion := in.info.Types[call.Fun].IsType()
	isConstant := in.info.Types[call].Value != nil
	if isConversion || isConstant || call.Ellipsis.IsValid() || !in.isChosen(call) {
		return
	}

	callee := in.text(call.Fun)
	if open, ok := reducers[callee]; ok {
		in.reduce(call, open)
	} else if !plumbing.MatchString(callee+"(") && !formatting.MatchString(callee) {
		in.zeroDurations(call)
	}
}

// reduce adds a mutant for each argument of call, in which the call returns that argument. Their IDs are consecutive.
func (in *instrumenter) reduce(call *ast.CallExpr, open string) {
	in.before[in.offset(call.Pos())] += fmt.Sprintf(open, len(in.mutants)+1)
	in.before[in.offset(call.Lparen)] += "/*"
	in.before[in.offset(call.Lparen)+1] += "*/, "
	for _, arg := range call.Args {
		in.record(call, fmt.Sprintf("is always `%.40s`", in.text(arg)))
	}
}

// zeroDurations adds a mutant for each duration that is passed to call.
func (in *instrumenter) zeroDurations(call *ast.CallExpr) {
	for _, arg := range call.Args {
		if in.hasType(arg, "time.Duration") && in.text(arg) != "0" {
			in.wrap(arg, in.record(call, fmt.Sprintf("gets 0 for `%.40s`", in.text(arg))), "mutant.Zero(%d, ", ")")
		}
	}
}

func (in *instrumenter) hasType(e ast.Expr, name string) bool {
	t := in.info.TypeOf(e)
	return t != nil && t.String() == name
}
