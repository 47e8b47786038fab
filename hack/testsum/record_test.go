package main

import (
	"io"
	"maps"
	"testing"

	"github.com/berthd/berth/internal/testkit/durations"
)

func TestDurationsAreUpdated(t *testing.T) {
	root := t.TempDir()
	writeFiles(t, root, map[string]string{
		"e2e/a_test.go":                 "package e2e\nfunc TestLab() {}\nfunc TestScripts() {}\n",
		"e2e/testdata/script/job.txtar": "", "ran/a.go": "", "cached/a.go": "", "failed/a.go": "",
	})
	r := newReader(io.Discard)
	r.tier = "quick"
	for _, e := range []event{
		{Action: "pass", Package: module + "/ran", Test: "TestPart", Elapsed: 6},
		{Action: "pass", Package: module + "/ran", Elapsed: 7.6},
		{Action: "output", Package: module + "/cached", Output: "ok  \tcached\t(cached)\n"},
		{Action: "pass", Package: module + "/cached"},
		{Action: "fail", Package: module + "/failed", Elapsed: 9},
		{Action: "pass", Package: e2ePackage, Test: "TestLab/part", Elapsed: 10},
		{Action: "pass", Package: e2ePackage, Test: "TestLab", Elapsed: 11},
		{Action: "pass", Package: e2ePackage, Test: "TestScripts/job", Elapsed: 12},
		{Action: "pass", Package: e2ePackage, Test: "TestScripts", Elapsed: 13},
		{Action: "pass", Package: e2ePackage, Elapsed: 24},
	} {
		must(t, r.handle(e))
	}
	quick := func(name string) durations.Key { return durations.Key{Tier: "quick", Name: name} }
	table := durations.Table{quick("ran"): 50, quick("cached"): 51, quick("deleted"): 52, quick("TestScripts/deleted"): 53}
	must(t, updateDurations(table, r.counts.Timings, root))
	if want := (durations.Table{quick("ran"): 8, quick("cached"): 51, quick("TestLab"): 11, quick("TestScripts/job"): 12}); !maps.Equal(table, want) {
		t.Errorf("got:\n%vwant:\n%v", table, want)
	}
}
