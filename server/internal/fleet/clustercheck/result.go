package clustercheck

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// result is the outcome of a test on a host, or between two. One that is not ok travels as an error.
type result struct {
	outcome                berthv1.CheckResult_Outcome
	value                  float64
	summary, cause, remedy string
}

func (r *result) Error() string { return r.cause }

func passed(summary string) *result {
	return &result{outcome: berthv1.CheckResult_ok, summary: summary}
}

func failed(format string, args ...any) *result {
	return &result{outcome: berthv1.CheckResult_failed, cause: fmt.Sprintf(format, args...)}
}

func skipped(format string, args ...any) *result {
	return &result{outcome: berthv1.CheckResult_skipped, cause: fmt.Sprintf(format, args...)}
}

func unknown(format string, args ...any) *result {
	return &result{outcome: berthv1.CheckResult_unknown, cause: fmt.Sprintf(format, args...)}
}

// then sets the next step.
func (r *result) then(format string, args ...any) *result {
	r.remedy = fmt.Sprintf(format, args...)
	return r
}

// resultOf returns the result for an error, with the test's next step unless the error has a more specific one.
func resultOf(err error, remedy string) *result {
	r, ok := errors.AsType[*result](err)
	if !ok {
		p := problem.From(err)
		if r = failed("%s", p.Reason).then("%s", p.Remedy); p.Kind == problem.Exhausted {
			r.outcome = berthv1.CheckResult_unknown
		}
	}
	if r.outcome != berthv1.CheckResult_skipped {
		r.remedy = cmp.Or(r.remedy, remedy)
	}
	return r
}

// clip shortens a text, and makes it one line of valid UTF-8, as a log entry requires.
func clip(text string) string {
	return string([]rune(fmt.Sprintf("%.500s", strings.Join(strings.Fields(text), " "))))
}
