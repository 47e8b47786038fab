package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// plan is the part of an area that has not passed yet.
type plan struct {
	// runs has the arguments of each go test command, without the caller's flags.
	runs [][]string
	// pending has the packages and e2e tests to run, and earlier counts those that have passed before.
	pending map[testID]bool
	earlier int
	// resumed has the pending packages of which some tests have passed before.
	resumed []string
}

// splitArgs separates the flags of go test from the packages that follow them.
func splitArgs(args []string) (flags, packages []string) {
	i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "./") || strings.HasPrefix(arg, module) })
	if i < 0 {
		return args, nil
	}
	return args[:i:i], args[i:]
}

// listPackages returns the import paths of the packages that match the patterns and have tests.
func listPackages(dir string, patterns []string) ([]string, error) {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}"
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"list", "-find", "-f", format}, patterns...)...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("listing packages: %w", err)
	}
	return strings.Fields(string(out)), nil
}

// newPlan selects the area's share of the packages and of the tests in e2eDir, less what is in the journal.
func newPlan(area string, packages []string, e2eDir string, j journal) (*plan, error) {
	p := &plan{pending: map[testID]bool{}}
	var fresh []string
	for _, pkg := range packages {
		passed, err := j.passed(pkg)
		if err != nil {
			return nil, err
		}
		switch {
		case pkg == e2ePackage:
			if err := p.addE2E(area, e2eDir, passed); err != nil {
				return nil, err
			}
		case packageArea(pkg) != area:
		case slices.Contains(passed, wholePackage):
			p.earlier++
		case len(passed) > 0: // runs alone, because other packages may have tests of the same names
			p.pending[testID{pkg, ""}], p.runs = true, append(p.runs, []string{"-skip", pattern(passed), pkg})
			p.resumed = append(p.resumed, pkg)
		default:
			p.pending[testID{pkg, ""}], fresh = true, append(fresh, pkg)
		}
	}
	if len(fresh) > 0 {
		p.runs = append(p.runs, fresh)
	}
	return p, nil
}

func (p *plan) addE2E(area, dir string, passed []string) error {
	tests, err := e2eTests(dir)
	if err != nil {
		return err
	}
	var names []string
	for _, t := range tests {
		switch {
		case t.area != area:
		case slices.Contains(passed, t.name):
			p.earlier++
		default:
			p.pending[testID{e2ePackage, t.name}], names = true, append(names, t.name)
		}
	}
	if len(names) > 0 {
		p.runs = append(p.runs, []string{"-run", pattern(names), e2ePackage})
	}
	return nil
}

// progress follows a plan: it numbers the results, and records the tests that need not run again.
type progress struct {
	*plan
	journal journal
	// done has the pending tests that have reported a result.
	done []testID
}

// label returns the position of a result in the plan, or "" if the plan does not list the test.
func (p *progress) label(id testID) string {
	if p == nil || !p.pending[id] {
		return ""
	}
	p.done = append(p.done, id)
	return fmt.Sprintf("[%d/%d] ", p.earlier+len(p.done), p.earlier+len(p.pending))
}

// missing returns the pending tests that have no result, except the scripts of a skipped test.
func (p *progress) missing(skipped []skip) (ids []testID) {
	if p == nil {
		return nil
	}
	for id := range p.pending {
		isParent := func(s skip) bool { return s.Package == id.pkg && strings.HasPrefix(id.test, s.Test+"/") }
		if !slices.Contains(p.done, id) && !slices.ContainsFunc(skipped, isParent) {
			ids = append(ids, id)
		}
	}
	return ids
}

// hasRecordedParts reports whether id is a package or a set of scripts, whose tests are recorded one by one.
func (p *progress) hasRecordedParts(id testID) bool {
	_, scripts := scriptSets[id.test]
	return p != nil && (id.test == "" || id.pkg == e2ePackage && scripts)
}

// passed records a test or package, unless a part of it was skipped unexpectedly. Subtests are
// recorded only if the plan lists them, as others may depend on each other.
func (p *progress) passed(id testID, skipped []skip) error {
	if p == nil || id.pkg == e2ePackage && !p.pending[id] || id.pkg != e2ePackage && strings.Contains(id.test, "/") {
		return nil
	}
	partial := false
	for _, s := range skipped {
		if s.Package != id.pkg || id.test != "" && !strings.HasPrefix(s.Test, id.test+"/") {
			continue
		}
		if s.kind() == "" {
			return nil
		}
		partial = partial || s.kind() == releaseSkip
	}
	return p.journal.record(id.pkg, cmp.Or(id.test, wholePackage), partial)
}

// isResumed reports whether some tests of a package have passed earlier, and do not run.
func (p *progress) isResumed(pkg string) bool { return p != nil && slices.Contains(p.resumed, pkg) }
