package journal

import (
	"cmp"
	"slices"
)

// Span is an inclusive range of revisions, with the times of its ends in ns since 1970.
type Span struct {
	First, Last         uint64
	FirstTime, LastTime int64
}

// Spans is a set of revisions. Its spans are sorted, and neither overlap nor touch.
type Spans []Span

// with returns the union of the set and a span. It does not modify the set.
func (all Spans) with(add Span) Spans {
	var union Spans
	for _, s := range all {
		if s.Last+1 < add.First || add.Last+1 < s.First {
			union = append(union, s)
			continue
		}
		if s.First <= add.First {
			add.First, add.FirstTime = s.First, s.FirstTime
		}
		if s.Last >= add.Last {
			add.Last, add.LastTime = s.Last, s.LastTime
		}
	}
	union = append(union, add)
	slices.SortFunc(union, func(a, b Span) int { return cmp.Compare(a.First, b.First) })
	return union
}

// Gaps returns the missing ranges below the newest revision, newest first. Their times are those of the
// adjacent entries. The range before the first span, if any, starts at revision 1 and time 0.
func (all Spans) Gaps() (gaps []Span) {
	var previous Span
	for _, s := range all {
		if s.First > previous.Last+1 {
			gaps = append(gaps, Span{previous.Last + 1, s.First - 1, previous.LastTime, s.FirstTime})
		}
		previous = s
	}
	slices.Reverse(gaps)
	return gaps
}
