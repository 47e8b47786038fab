package main

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// sample is the start of a test file. Its tests log their names, and misbehave until a file exists.
const sample = `package sample

import (
	"os"
	"testing"
)

func ran(t *testing.T) (fixed bool) {
	f, _ := os.OpenFile("../ran", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	f.WriteString(t.Name() + "\n")
	f.Close()
	_, err := os.Stat("../fixed")
	return err == nil
}
`

// TestResume runs go test on a small module three times: interrupted, resumed, and with nothing left.
func TestResume(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"go.mod": "module " + module + "\ngo 1.26\n",
		"client/a_test.go": sample + `
func TestPasses(t *testing.T)  { ran(t) }
func TestSkips(t *testing.T)   { t.Run("part", func(t *testing.T) { if !ran(t) { t.Skip("needs haproxy") } }) }
func TestCrashes(t *testing.T) { if !ran(t) { os.Exit(1) } }`,
		"e2e/a_test.go": sample + `
func TestStorage(t *testing.T) { ran(t) }
func TestScripts(t *testing.T) {
	for _, name := range []string{"api", "api_fails", "volume"} {
		t.Run(name, func(t *testing.T) { if !ran(t) && name == "api_fails" { t.Fail() } })
	}
}`,
		"e2e/testdata/script/api.txtar": "", "e2e/testdata/script/api_fails.txtar": "", "e2e/testdata/script/volume.txtar": "",
	})
	j := journal{dir: filepath.Join(dir, "journal")}
	for _, want := range [][]string{
		{"TestPasses", "TestSkips/part", "TestCrashes", "TestScripts/api", "TestScripts/api_fails"},
		{"TestSkips/part", "TestCrashes", "TestScripts/api_fails"},
		nil,
	} {
		writeFiles(t, dir, map[string]string{"ran": ""})
		p, err := newPlan(defaultArea, []string{module + "/client", e2ePackage}, filepath.Join(dir, "e2e"), j)
		must(t, err)
		r := newReader(io.Discard)
		r.progress = &progress{plan: p, journal: j}
		for _, run := range p.runs {
			_, err := goTest(r, dir, append([]string{"-count=1", "-vet=off"}, run...))
			must(t, err)
		}
		ran, err := os.ReadFile(filepath.Join(dir, "ran"))
		must(t, err)
		if got := strings.Fields(string(ran)); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			t.Fatalf("ran %q, want %q", got, want)
		}
		writeFiles(t, dir, map[string]string{"fixed": ""})
	}
}

func TestFailureOutsideTestsRepeatsThePackage(t *testing.T) {
	const passes, fails = "TestScripts/passes", "TestScripts/fails"
	for name, tc := range map[string]struct{ failures, want []string }{
		"the package":         {[]string{""}, nil},
		"the scripts' parent": {[]string{"TestScripts", ""}, nil},
		"another script":      {[]string{fails, "TestScripts", ""}, []string{passes}},
		"another test":        {[]string{"TestOther", ""}, []string{passes}},
	} {
		j := journal{dir: t.TempDir()}
		r := newReader(io.Discard)
		r.progress = &progress{plan: &plan{pending: map[testID]bool{{e2ePackage, passes}: true}}, journal: j}
		must(t, r.handle(event{Action: "pass", Package: e2ePackage, Test: passes}))
		for _, test := range tc.failures {
			must(t, r.handle(event{Action: "fail", Package: e2ePackage, Test: test}))
		}
		if passed, _ := j.passed(e2ePackage); !slices.Equal(passed, tc.want) {
			t.Errorf("after a failure of %s: recorded %q, want %q", name, passed, tc.want)
		}
	}
}

func TestReleaseTierRunsOnlyWhatTheFullTierLeft(t *testing.T) {
	const unit = module + "/unit"
	j := journal{dir: t.TempDir()}
	r := newReader(io.Discard)
	r.progress = &progress{plan: &plan{pending: map[testID]bool{{e2ePackage, "TestWhole"}: true, {e2ePackage, "TestPart"}: true}}, journal: j}
	for _, pkg := range []string{e2ePackage, unit} {
		for _, e := range []event{
			{Action: "pass", Test: "TestWhole"},
			{Action: "output", Test: "TestPart/long", Output: "    a_test.go:1: " + suite.ReleaseSkipReason + "\n"},
			{Action: "skip", Test: "TestPart/long"},
			{Action: "pass", Test: "TestPart"},
			{Action: "pass"},
		} {
			e.Package = pkg
			must(t, r.handle(e))
		}
	}
	for _, tc := range []struct {
		pkg     string
		release bool
		want    []string
	}{
		{e2ePackage, false, []string{"TestWhole", "TestPart"}},
		{e2ePackage, true, []string{"TestWhole"}},
		{unit, false, []string{"TestWhole", "TestPart", wholePackage}},
		{unit, true, []string{"TestWhole"}},
	} {
		j.release = tc.release
		if passed, err := j.passed(tc.pkg); err != nil || !slices.Equal(passed, tc.want) {
			t.Errorf("%s, release = %v: passed %q (%v), want %q", tc.pkg, tc.release, passed, err, tc.want)
		}
	}
}

func TestJournalIgnoresATruncatedLine(t *testing.T) {
	j := journal{dir: t.TempDir()}
	must(t, os.WriteFile(j.file("p"), []byte("TestBackup\nTestVolume"), 0o644))
	if passed, err := j.passed("p"); err != nil || !slices.Equal(passed, []string{"TestBackup"}) {
		t.Errorf("recorded %q (%v), want only the complete line", passed, err)
	}
}

func TestPlannedTestMustRun(t *testing.T) {
	pending := map[testID]bool{}
	for _, name := range []string{"TestScripts/passes", "TestScripts/absent", "TestMetal/bios", "TestSkips"} {
		pending[testID{e2ePackage, name}] = true
	}
	r := newReader(io.Discard)
	r.progress = &progress{plan: &plan{pending: pending}}
	for test, action := range map[string]string{"TestScripts/passes": "pass", "TestScripts": "pass", "TestMetal": "skip", "TestSkips": "skip"} {
		must(t, r.handle(event{Action: action, Package: e2ePackage, Test: test}))
	}
	r.failMissing()
	if got := r.counts.Failures; r.counts.Failed != 1 || len(got) != 1 || got[0].Test != "TestScripts/absent" {
		t.Errorf("%d failed: %v; want only TestScripts/absent", r.counts.Failed, got)
	}
}

func TestCheckComplete(t *testing.T) {
	for flag, ok := range map[string]bool{
		"-short": false, "--short=true": false, "-test.short": false, "-list=.": false, "-count=0": false,
		"-count=1": true, "-race": true, "-shuffle=on": true,
	} {
		if err := checkComplete([]string{"-vet=off", flag}); (err == nil) != ok {
			t.Errorf("%s: got %v, want accepted = %v", flag, err, ok)
		}
	}
}
