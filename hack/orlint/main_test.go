package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"testing"
)

const source = `package cmp
func Or[T comparable](values ...T) T { return values[0] }
func commit() error { return nil }
func checkName() error { return nil }
func checkpoint() error { return nil }
func withLock() error { return nil }
func name() string { return "" }
func f(err error, done chan error, hooks []func() error) {
	_ = Or(commit(), err, checkName(), error(checkName()))
	_ = Or("", name())
	_ = Or(err, commit(), <-done, hooks[0](), error(commit()))
	_ = Or(err, checkpoint(), withLock(), Or(commit(), err), Or(checkName(), err))
}`

func TestEagerArguments(t *testing.T) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "cmp.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{}}
	if _, err := new(types.Config).Check("cmp", files, []*ast.File{file}, info); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, arg := range eagerArguments(file, info) {
		got = append(got, types.ExprString(arg))
	}
	if want := []string{"commit()", "<-done", "hooks[0]()", "error(commit())", "checkpoint()", "withLock()", "Or(commit(), err)"}; !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
