// Package durations holds the recorded wall times of the slower test packages and e2e tests, so that
// the longest can start first. No test fails because of them. `make durations` refreshes the record.
package durations

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// File is the path of the record in the repository.
const File = "internal/testkit/durations/durations.txt"

// minimum is the shortest duration that is worth recording, in seconds.
const minimum = 5

const header = "# Written by make durations. Columns: tier, seconds, package or e2e test.\n"

//go:embed durations.txt
var recorded string

// Key identifies a package, such as "drivers/qemu", or an e2e test, such as "TestScripts/job", in one tier.
type Key struct{ Tier, Name string }

// Table holds durations in seconds.
type Table map[Key]int

// Recorded returns the durations in the repository.
func Recorded() Table { return parse(recorded) }

func parse(text string) Table {
	table := Table{}
	for line := range strings.Lines(text) {
		var key Key
		var seconds int
		if _, err := fmt.Sscan(line, &key.Tier, &seconds, &key.Name); err == nil {
			table[key] = seconds
		}
	}
	return table
}

// LongestFirst sorts items by their duration in the tier. An item without one counts with its
// longest duration in any tier. Items that are not recorded come last, in their original order.
func (t Table) LongestFirst(tier string, items []string, name func(item string) string) {
	seconds := map[string]int{}
	for key, s := range t {
		if _, inTier := t[Key{tier, key.Name}]; key.Tier == tier || !inTier {
			seconds[key.Name] = max(seconds[key.Name], s)
		}
	}
	slices.SortStableFunc(items, func(a, b string) int { return cmp.Compare(seconds[name(b)], seconds[name(a)]) })
}

// String returns the content of the record, which omits short durations.
func (t Table) String() string {
	var b strings.Builder
	b.WriteString(header)
	byName := func(a, b Key) int { return cmp.Or(cmp.Compare(a.Tier, b.Tier), cmp.Compare(a.Name, b.Name)) }
	for _, key := range slices.SortedFunc(maps.Keys(t), byName) {
		if t[key] >= minimum {
			fmt.Fprintf(&b, "%-7s %5d %s\n", key.Tier, t[key], key.Name)
		}
	}
	return b.String()
}
