package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// e2ePackage is the only package whose tests are in different areas.
const e2ePackage = module + "/e2e"

// scriptSet describes a test with one independent subtest for each script. The * in files is the
// subtest's name, and prefix precedes that name when the area is chosen.
type scriptSet struct{ files, prefix string }

// scriptSets lists the tests whose scripts have their own areas. Any other script is in the area of
// the test that runs it.
var scriptSets = map[string]scriptSet{
	"TestScripts":      {"testdata/script/*.txtar", ""},
	"TestNetnsScripts": {"testdata/netns/*.txtar", ""},
	"TestMetal":        {"testdata/metal/*.txtar", "metal"},
	"TestPacks":        {"testdata/packs/*.sh", "packs"},
	"TestCloudFaults":  {"testdata/cloud/test_*.sh", "cloud"},
}

// areaLine overrides the area, in a script or in a test's doc comment.
var areaLine = regexp.MustCompile(`(?m)^(?:# )?area: (\S+)$`)

// e2eTest is a test or a script of the e2e package, with the name that go test reports.
type e2eTest struct{ name, area string }

// newE2ETest returns a test whose area is set in text, or else follows from key.
func newE2ETest(name, key, text string) (e2eTest, error) {
	m := areaLine.FindStringSubmatch(text)
	if m == nil {
		return e2eTest{name, nameArea(key)}, nil
	}
	if _, err := findArea(m[1]); err != nil {
		return e2eTest{}, fmt.Errorf("%s: %w", name, err)
	}
	return e2eTest{name, m[1]}, nil
}

// e2eTests lists the tests and scripts of the e2e package in dir.
func e2eTests(dir string) ([]e2eTest, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	var all []e2eTest
	for _, file := range files {
		syntax, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		for _, decl := range syntax.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Recv != nil || !strings.HasPrefix(f.Name.Name, "Test") || f.Name.Name == "TestMain" {
				continue
			}
			tests, err := testsOf(dir, f)
			if err != nil {
				return nil, err
			}
			all = append(all, tests...)
		}
	}
	return all, nil
}

// testsOf returns the scripts of a test function if it is in scriptSets, and else the test itself.
func testsOf(dir string, f *ast.FuncDecl) ([]e2eTest, error) {
	set, ok := scriptSets[f.Name.Name]
	if !ok {
		test, err := newE2ETest(f.Name.Name, strings.TrimPrefix(f.Name.Name, "Test"), f.Doc.Text())
		return []e2eTest{test}, err
	}
	files, err := filepath.Glob(filepath.Join(dir, set.files))
	if err != nil {
		return nil, err
	}
	before, after, _ := strings.Cut(filepath.Base(set.files), "*")
	tests := make([]e2eTest, len(files))
	for i, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		name := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file), before), after)
		if tests[i], err = newE2ETest(f.Name.Name+"/"+name, set.prefix+name, string(text)); err != nil {
			return nil, err
		}
	}
	return tests, nil
}

// pattern returns the argument of -run or -skip that matches exactly the named tests.
func pattern(names []string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		parts[i] = "^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$"
	}
	return strings.Join(parts, "|")
}
