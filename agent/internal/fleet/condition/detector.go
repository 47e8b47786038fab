package condition

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of the text in a condition.
const (
	maxLines     = 8
	maxLineBytes = 256
)

type status int

const (
	healthy status = iota
	failed
	unknown
	// pending means that there is no new result, as while a probe is in flight.
	pending
)

// Result is the outcome of one check. The zero value is healthy.
type Result struct {
	status   status
	message  string
	Evidence []string
	Subjects []string
}

// Failed returns the result of a check that found a fault.
func Failed(format string, args ...any) Result {
	return Result{status: failed, message: fmt.Sprintf(format, args...)}
}

func cannotCheck(err error) Result { return Result{status: unknown, message: err.Error()} }

func (r Result) condition(name string) *berthv1.NodeCondition {
	return &berthv1.NodeCondition{
		Type: name, Message: cleanLine(r.message), Since: timestamppb.Now(),
		Evidence: cleanLines(r.Evidence, maxLines), Subjects: cleanLines(r.Subjects, maxLines),
	}
}

// cleanLine makes text safe to store and to print on a terminal.
func cleanLine(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), maxLineBytes)], "?")
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text))
}

func cleanLines(lines []string, limit int) (clean []string) {
	for _, line := range lines {
		if line = cleanLine(line); line != "" && len(clean) < limit {
			clean = append(clean, line)
		}
	}
	return clean
}

// detector turns the results of a check into a condition, with hysteresis.
type detector struct {
	name string
	// check must not block. active is the current condition, or nil.
	check func(active *berthv1.NodeCondition) Result
	// start is the number of consecutive results that start a condition, and end the number that end it.
	start, end int

	status    status
	condition *berthv1.NodeCondition // nil while healthy
	// streak counts the consecutive results that differ from status, and failures those that failed.
	streak, failures int
}

func (d *detector) run() {
	var active *berthv1.NodeCondition
	if d.status == failed {
		active = d.condition
	}
	r := d.check(active)
	if r.status == pending {
		return
	}
	if d.failures++; r.status != failed {
		d.failures = 0
	}
	if d.streak++; r.status == d.status {
		d.streak = 0
		return
	}
	if r.status == failed && d.failures < d.start || r.status != failed && d.streak < d.end {
		return
	}
	d.status, d.condition, d.streak = r.status, nil, 0
	if r.status != healthy {
		d.condition = r.condition(d.name)
	}
}

// background runs a function that may block forever, with at most one call in flight. No goroutine
// waits for the call, because a system call on a hung filesystem cannot be interrupted.
type background[T any] struct {
	started time.Time
	done    chan T // nil while no call is in flight
}

// poll returns the result of a call that has finished, once. It starts a call if none is in flight
// and the last one started at least period ago.
func (b *background[T]) poll(period time.Duration, call func() T) (result T, ok bool) {
	select {
	case result = <-b.done:
		b.done, ok = nil, true
	default:
	}
	if b.done == nil && time.Since(b.started) >= period {
		done := make(chan T, 1)
		b.started, b.done = time.Now(), done
		go func() { done <- call() }()
	}
	return result, ok
}

// overdue reports whether the call in flight has run for longer than timeout.
func (b *background[T]) overdue(timeout time.Duration) bool {
	return b.done != nil && len(b.done) == 0 && time.Since(b.started) > timeout
}
