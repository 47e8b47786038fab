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
import "context"
func Or[T comparable](values ...T) T { return values[0] }
func commit() error { return nil }
func checkName() error { return nil }
func checkpoint() error { return nil }
func withLock() error { return nil }
func name() string { return "" }
func Errorf(...any) error { return nil }
func checkEach(func() error) error { return nil }
func write() (int, error) { return 0, nil }
func checkRemote(context.Context) error { return nil }
func f(ctx context.Context, err error, done chan error, hooks []func() error) {
	_ = Or(commit(), err, checkName(), error(checkName()))
	_ = Or("", name())
	_ = Or(err, commit(), <-done, hooks[0](), error(commit()))
	_ = Or(err, checkpoint(), withLock(), Or(commit(), err), Or(checkName(), err))
	_ = Or(err, Errorf(name(), len(hooks), checkName()), context.Cause(ctx), checkEach(func() error { return commit() }))
	_ = Or(err, Errorf(commit()), Errorf(write()), Errorf(<-done), checkRemote(ctx))
}`

// contextSource replaces package context, so that the test loads no export data.
const contextSource = `package context
type Context interface{}
func Cause(Context) error { return nil }`

type onlyImport struct{ *types.Package }

func (i onlyImport) Import(string) (*types.Package, error) { return i.Package, nil }

func typeCheck(t *testing.T, text string, imported *types.Package, info *types.Info) (*ast.File, *types.Package) {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "source.go", text, 0)
	if err != nil {
		t.Fatal(err)
	}
	config := types.Config{Importer: onlyImport{imported}}
	pkg, err := config.Check(file.Name.Name, files, []*ast.File{file}, info)
	if err != nil {
		t.Fatal(err)
	}
	return file, pkg
}

func TestEagerArguments(t *testing.T) {
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{}}
	_, context := typeCheck(t, contextSource, nil, nil)
	file, _ := typeCheck(t, source, context, info)
	var got []string
	for _, arg := range eagerArguments(file, info) {
		got = append(got, types.ExprString(arg))
	}
	want := []string{
		"commit()", "<-done", "hooks[0]()", "error(commit())", "checkpoint()", "withLock()", "Or(commit(), err)",
		"Errorf(commit())", "Errorf(write())", "Errorf(<-done)", "checkRemote(ctx)",
	}
	if !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
