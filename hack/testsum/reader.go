package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// slowSeconds is the minimum duration of a passing test that is listed as slow. Such tests are
// candidates for make test-full.
const slowSeconds = 10

// counts holds the results of one or more runs of go test. Subtests count as tests.
type counts struct {
	Passed         int
	Failed         int
	FailedPackages int
	Skipped        []skip
	Failures       []failure
	Timings        []timing
}

// failure is a failed test with its error and panic lines, which are repeated at the end of the
// log.
type failure struct {
	Package, Test string
	Messages      []string
}

func (f failure) lines() string {
	return fmt.Sprintf("failed: %s %s\n%s", f.Package, f.Test, strings.Join(f.Messages, ""))
}

func (c *counts) add(o counts) {
	c.Passed += o.Passed
	c.Failed += o.Failed
	c.FailedPackages += o.FailedPackages
	c.Skipped = append(c.Skipped, o.Skipped...)
	c.Failures = append(c.Failures, o.Failures...)
	c.Timings = append(c.Timings, o.Timings...)
}

// ok reports whether the run has passed. If strict is set, every skip must be expected.
func (c *counts) ok(strict bool) bool {
	for _, s := range c.Skipped {
		if s.Reason == "" || strict && s.kind() == "" {
			return false
		}
	}
	return c.Failed == 0 && c.FailedPackages == 0
}

func (c *counts) line() string {
	line := fmt.Sprintf("%d passed, %d failed, %d skipped", c.Passed, c.Failed, len(c.Skipped))
	if c.FailedPackages > 0 {
		line += fmt.Sprintf("; %d packages failed", c.FailedPackages)
	}
	return line
}

// summary returns the skips, the failures and the totals.
func (c *counts) summary() string {
	var b strings.Builder
	b.WriteString(skipLines(c.Skipped))
	for _, f := range c.Failures {
		b.WriteString(f.lines())
	}
	return b.String() + c.line() + "\n"
}

// event is a line of go test -json (see go doc test2json).
type event struct {
	Action, Package, ImportPath, Test, Output string
	Elapsed                                   float64
}

// testID names a test, or a package if test is empty.
type testID struct{ pkg, test string }

// reader converts the events of go test into counts and summary lines.
type reader struct {
	counts counts
	out    io.Writer
	// output holds the output of each running test.
	output map[testID][]string
	// failing has the packages in which a test has failed, and the tests in which a subtest has.
	failing map[testID]bool
	// progress is nil unless an area runs.
	progress *progress
	// tier is the tier for which timings are kept. It is empty in the race stage.
	tier string
}

func newReader(out io.Writer) *reader {
	return &reader{out: out, output: map[testID][]string{}, failing: map[testID]bool{}}
}

func (r *reader) read(in io.Reader) error {
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		if len(line) > 0 {
			var e event
			if json.Unmarshal(line, &e) != nil {
				fmt.Fprintf(r.out, "%s", line)
			} else if err := r.handle(e); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

var resultWords = map[string]string{"pass": "ok", "fail": "FAIL", "skip": "skip"}

func (r *reader) handle(e event) error {
	key := testID{e.Package, e.Test}
	switch e.Action {
	case "output":
		r.output[key] = append(r.output[key], e.Output)
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "pass", "fail", "skip":
		defer delete(r.output, key)
		r.count(key, e.Action)
		r.printResult(key, e)
		if e.Action == "pass" {
			r.keepTiming(key, e.Elapsed)
			return r.progress.passed(key, r.counts.Skipped)
		}
		if e.Action == "fail" && r.progress.hasRecordedParts(key) && !r.failing[key] {
			// The failure is outside the recorded tests, so any of them may be the cause.
			return r.progress.journal.reset(e.Package)
		}
	}
	return nil
}

func (r *reader) count(key testID, action string) {
	switch {
	case key.test == "" && action == "fail":
		r.counts.FailedPackages++
		// The package's remaining tests were aborted by a panic or timeout.
		for k := range r.output {
			if k.pkg == key.pkg && k.test != "" {
				r.fail(k)
				delete(r.output, k)
			}
		}
		r.print(key)
	case key.test == "":
	case action == "pass":
		r.counts.Passed++
	case action == "fail":
		r.counts.Failed++
		r.fail(key)
	default:
		r.counts.Skipped = append(r.counts.Skipped, skip{key.pkg, key.test, reasonOf(r.output[key])})
	}
}

// printResult prints a line for a package, for a test that the plan lists, and for a slow test.
func (r *reader) printResult(key testID, e event) {
	label, word := r.progress.label(key), resultWords[e.Action]
	switch {
	case label != "", e.Test == "" && e.Action != "skip":
	case e.Action == "pass" && e.Elapsed >= slowSeconds && strings.Count(e.Test, "/") <= 1:
		word = "slow"
	default:
		return
	}
	fmt.Fprintf(r.out, "%s%-4s  %7.1fs  %s\n", label, word, e.Elapsed, strings.TrimSpace(e.Package+" "+e.Test))
}

func (r *reader) fail(key testID) {
	r.failing[testID{key.pkg, ""}] = true
	if parent, _, ok := strings.Cut(key.test, "/"); ok {
		r.failing[testID{key.pkg, parent}] = true
	}
	r.print(key)
	r.recordFailure(key)
}

// failMissing counts the planned tests that did not run as failures.
func (r *reader) failMissing() {
	for _, id := range r.progress.missing(r.counts.Skipped) {
		r.counts.Failed++
		r.counts.Failures = append(r.counts.Failures, failure{id.pkg, id.test, []string{"    the test was planned, but did not run\n"}})
	}
}

// recordFailure keeps a failed test's messages for the summary. A test that failed only because a
// subtest failed has no messages.
func (r *reader) recordFailure(key testID) {
	const maxLines = 40 // lines of one test
	var text []string
	for _, line := range r.output[key] {
		if (position.MatchString(line) || crashLine.MatchString(line) || scriptFailure.MatchString(line)) && len(text) < maxLines {
			text = append(text, line)
		}
	}
	if len(text) > 0 {
		r.counts.Failures = append(r.counts.Failures, failure{key.pkg, key.test, text})
	}
}

func (r *reader) print(key testID) {
	for _, line := range r.output[key] {
		fmt.Fprint(r.out, line)
	}
}

var (
	position  = regexp.MustCompile(`^\s*[\w.-]+\.go:\d+: `)
	crashLine = regexp.MustCompile(`^(panic|fatal error): |^WARNING: DATA RACE`)
	// scriptFailure matches the failed command of a testscript log, and the assertion of a browser test.
	scriptFailure = regexp.MustCompile(`^\s*(FAIL: |\w*Error: |Locator: |Expected\b.*: |Received\b.*: |- waiting for |\d+\) .*\.spec\.ts:|> +\d+ \|)`)
)
