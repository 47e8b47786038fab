package main

import (
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/testkit/durations"
)

// timing is the wall time of a package or an e2e test that has passed.
type timing struct {
	durations.Key
	Seconds int
}

// packageName returns the name of a package, given as an import path or as ./DIR, in the record of durations.
func packageName(pkg string) string {
	return strings.TrimPrefix(strings.TrimPrefix(pkg, module+"/"), "./")
}

// keepTiming keeps the duration of a package or e2e test that has passed. A package's duration is
// meaningless if its result was cached or a part of it had passed earlier.
func (r *reader) keepTiming(id testID, seconds float64) {
	name := packageName(id.pkg)
	switch {
	case r.tier == "":
		return
	case id.pkg == e2ePackage:
		parent, script, _ := strings.Cut(id.test, "/")
		if _, isSet := scriptSets[parent]; id.test == "" || isSet == (script == "") || strings.Contains(script, "/") {
			return
		}
		name = id.test
	case id.test != "", r.progress.isResumed(id.pkg):
		return
	case slices.ContainsFunc(r.output[id], func(line string) bool { return strings.Contains(line, "\t(cached)") }):
		return
	}
	r.counts.Timings = append(r.counts.Timings, timing{durations.Key{Tier: r.tier, Name: name}, int(math.Round(seconds))})
}

// updateDurations adds the timings to the table, and deletes the entries of tests that no longer exist below root.
func updateDurations(table durations.Table, timings []timing, root string) error {
	tests, err := e2eTests(filepath.Join(root, "e2e"))
	if err != nil {
		return err
	}
	for _, t := range timings {
		table[t.Key] = t.Seconds
	}
	maps.DeleteFunc(table, func(key durations.Key, _ int) bool {
		_, err := os.Stat(filepath.Join(root, key.Name))
		return err != nil && !slices.ContainsFunc(tests, func(t e2eTest) bool { return t.name == key.Name })
	})
	return nil
}

// record writes the timings of count files to the record of durations.
func record(files []string) (ok bool, err error) {
	total, err := readCounts(files)
	if err != nil {
		return false, err
	}
	table := durations.Recorded()
	if err := updateDurations(table, total.Timings, *dir); err != nil {
		return false, err
	}
	return true, os.WriteFile(filepath.Join(*dir, durations.File), []byte(table.String()), 0o644)
}
