package scheduler

import (
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Share parses a number of instances or a percentage of count. A percentage is rounded down, but a
// non-zero percentage yields at least 1. The result is at most count. Invalid text yields def.
func Share(text string, count, def int) int {
	text = strings.TrimSpace(text)
	number, percent := strings.CutSuffix(text, "%")
	n, err := strconv.ParseUint(number, 10, 31)
	switch {
	case err != nil || percent && n > 100:
		return def
	case percent && n > 0:
		n = max(1, uint64(count)*n/100)
	}
	return min(int(n), count)
}

// MaxUnavailable returns how many of a group's count instances the servers may disrupt at a time.
// It returns count if the group has no valid disruption budget.
func MaxUnavailable(g *berthv1.Group, count int) int {
	return Share(g.GetDisruption().GetMaxUnavailable(), count, count)
}
