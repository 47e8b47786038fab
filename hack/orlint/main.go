// Command orlint reports calls of cmp.Or that use errors as control flow. Go evaluates every argument, so
// cmp.Or(err, commit()) commits even after an error. Only the first argument may have side effects; a
// later one may call only a function whose name marks it as a check or a constructor of errors.
package main

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"slices"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

// pureName matches the first word of a name, so that checkName is pure and checkpoint is not.
var pureName = regexp.MustCompile(`^(?i:check|validate|match|admit|keeps|authorize|require|err|errorf?|new|from|join|within|notFound|cause|or)([A-Z]|$)|^With[A-Z]`)

func main() {
	mode := packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo
	all, err := packages.Load(&packages.Config{Mode: mode}, os.Args[1:]...)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	found := packages.PrintErrors(all)
	for _, p := range all {
		for _, file := range p.Syntax {
			for _, arg := range eagerArguments(file, p.TypesInfo) {
				fmt.Printf("%s: cmp.Or evaluates this argument even after an error; use if err != nil, or errors.Join\n", p.Fset.Position(arg.Pos()))
				found++
			}
		}
	}
	os.Exit(min(found, 1))
}

// eagerArguments returns the later arguments of cmp.Or that yield an error and may have side effects.
func eagerArguments(file *ast.File, info *types.Info) (found []ast.Expr) {
	errorType := types.Universe.Lookup("error").Type().Underlying().(*types.Interface)
	for node := range ast.Preorder(file) {
		call, ok := node.(*ast.CallExpr)
		if !ok || len(call.Args) < 2 {
			continue
		}
		if f := typeutil.StaticCallee(info, call); f == nil || f.FullName() != "cmp.Or" || !types.Implements(info.TypeOf(call), errorType) {
			continue
		}
		for _, arg := range call.Args[1:] {
			if !isPure(arg, info) {
				found = append(found, arg)
			}
		}
	}
	return found
}

func isPure(e ast.Expr, info *types.Info) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.UnaryExpr:
		return e.Op != token.ARROW
	case *ast.CallExpr:
		if info.Types[e.Fun].IsType() {
			return isPure(e.Args[0], info)
		}
		callee := typeutil.Callee(info, e)
		if f, ok := callee.(*types.Func); ok && (f.FullName() == "cmp.Or" || f.FullName() == "errors.Join") {
			return !slices.ContainsFunc(e.Args, func(arg ast.Expr) bool { return !isPure(arg, info) })
		}
		return callee != nil && pureName.MatchString(callee.Name())
	}
	return true
}
