package berthv1

import (
	"fmt"
	"strconv"
	"strings"
)

// Statuses are ranges of HTTP statuses, as in Check.expect_status.
type Statuses [][2]int

// ParseStatuses parses a list of statuses and ranges, such as "200,300-399".
func ParseStatuses(list string) (Statuses, error) {
	var all Statuses
	for part := range strings.SplitSeq(list, ",") {
		first, last, isRange := strings.Cut(strings.TrimSpace(part), "-")
		if !isRange {
			last = first
		}
		from, err := strconv.Atoi(first)
		to, err2 := strconv.Atoi(last)
		if err != nil || err2 != nil || from < 100 || to > 599 || from > to {
			return nil, fmt.Errorf("invalid HTTP status or range %q: expected N or LOW-HIGH, from 100 to 599", part)
		}
		all = append(all, [2]int{from, to})
	}
	return all, nil
}

// Has reports whether a status is in one of the ranges.
func (s Statuses) Has(status int) bool {
	for _, r := range s {
		if r[0] <= status && status <= r[1] {
			return true
		}
	}
	return false
}
