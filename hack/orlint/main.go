// Command orlint reports calls of cmp.Or that use errors as control flow. Go evaluates every argument, so
// cmp.Or(err, commit()) commits even after an error. Only the first argument may have side effects; a
// later one may call only a function whose name marks it as a check or a constructor of errors. A check
// that takes a context may do I/O, so it is reported too.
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

var errorType = types.Universe.Lookup("error").Type().Underlying().(*types.Interface)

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

// isPure reports whether evaluating e involves no channel receive and only pure calls, at any depth.
// A function that is passed to a check counts as a part of that check.
func isPure(e ast.Expr, info *types.Info) bool {
	pure := true
	ast.Inspect(e, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncLit:
			return false
		case *ast.UnaryExpr:
			pure = pure && node.Op != token.ARROW
		case *ast.CallExpr:
			pure = pure && isPureCall(node, info)
		}
		return pure
	})
	return pure
}

// isPureCall ignores the calls within the arguments. A call that yields no error, such as a getter, is pure.
func isPureCall(call *ast.CallExpr, info *types.Info) bool {
	if info.Types[call.Fun].IsType() || !yieldsError(info.TypeOf(call)) {
		return true
	}
	callee := typeutil.Callee(info, call)
	if callee == nil || !pureName.MatchString(callee.Name()) {
		return false
	}
	isContext := func(arg ast.Expr) bool { return info.TypeOf(arg).String() == "context.Context" }
	return callee.Name() == "Cause" || !slices.ContainsFunc(call.Args, isContext)
}

func yieldsError(t types.Type) bool {
	if results, ok := t.(*types.Tuple); ok && results.Len() > 0 {
		t = results.At(results.Len() - 1).Type()
	}
	return types.Implements(t, errorType)
}
