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

// skip is a test that did not run, and why.
type skip struct{ Package, Test, Reason string }

func (s skip) line() string {
	reason := s.Reason
	if reason == "" {
		reason = "NO REASON GIVEN: state why the test is skipped"
	}
	return fmt.Sprintf("skipped: %s %s: %s", s.Package, s.Test, reason)
}

func (c *counts) add(o counts) {
	c.Passed += o.Passed
	c.Failed += o.Failed
	c.FailedPackages += o.FailedPackages
	c.Skipped = append(c.Skipped, o.Skipped...)
	c.Failures = append(c.Failures, o.Failures...)
}

func (c *counts) ok() bool {
	for _, s := range c.Skipped {
		if s.Reason == "" {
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

// event is a line of go test -json (see go doc test2json).
type event struct {
	Action, Package, ImportPath, Test, Output string
	Elapsed                                   float64
}

// reader converts the events of one run into counts and summary lines.
type reader struct {
	counts counts
	out    io.Writer
	// output holds the output of each running test, by package and test name.
	output map[[2]string][]string
}

func newReader(out io.Writer) *reader {
	return &reader{out: out, output: map[[2]string][]string{}}
}

func (r *reader) read(in io.Reader) error {
	lines := bufio.NewReader(in)
	for {
		line, err := lines.ReadBytes('\n')
		if len(line) > 0 {
			var e event
			if json.Unmarshal(line, &e) == nil {
				r.handle(e)
			} else {
				fmt.Fprintf(r.out, "%s", line)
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

func (r *reader) handle(e event) {
	key := [2]string{e.Package, e.Test}
	switch e.Action {
	case "output":
		r.output[key] = append(r.output[key], e.Output)
		return
	case "build-output":
		fmt.Fprint(r.out, e.Output)
		return
	case "pass", "fail", "skip":
	default:
		return
	}
	switch {
	case e.Test == "":
		r.endPackage(e)
	case e.Action == "pass":
		r.counts.Passed++
		if e.Elapsed >= slowSeconds && strings.Count(e.Test, "/") <= 1 {
			fmt.Fprintf(r.out, "slow  %7.1fs  %s %s\n", e.Elapsed, e.Package, e.Test)
		}
	case e.Action == "fail":
		r.fail(key)
	default:
		r.counts.Skipped = append(r.counts.Skipped, skip{e.Package, e.Test, reasonOf(r.output[key])})
	}
	delete(r.output, key)
}

func (r *reader) endPackage(e event) {
	key := [2]string{e.Package, ""}
	switch e.Action {
	case "pass":
		fmt.Fprintf(r.out, "ok    %7.1fs  %s\n", e.Elapsed, e.Package)
	case "fail":
		r.counts.FailedPackages++
		// The package's remaining tests were aborted by a panic or timeout.
		for k := range r.output {
			if k[0] == e.Package && k[1] != "" {
				r.print(k)
				r.recordFailure(k)
				delete(r.output, k)
			}
		}
		r.print(key)
		fmt.Fprintf(r.out, "FAIL  %7.1fs  %s\n", e.Elapsed, e.Package)
	}
}

func (r *reader) fail(key [2]string) {
	r.counts.Failed++
	r.print(key)
	r.recordFailure(key)
}

// recordFailure keeps a failed test's messages for the summary. A test that failed only because a
// subtest failed has no messages.
func (r *reader) recordFailure(key [2]string) {
	const maxLines = 40 // lines of one test
	var text []string
	for _, line := range r.output[key] {
		if (position.MatchString(line) || crashLine.MatchString(line) || scriptFailure.MatchString(line)) && len(text) < maxLines {
			text = append(text, line)
		}
	}
	if len(text) > 0 {
		r.counts.Failures = append(r.counts.Failures, failure{key[0], key[1], text})
	}
}

func (r *reader) print(key [2]string) {
	for _, line := range r.output[key] {
		fmt.Fprint(r.out, line)
	}
}

var (
	position = regexp.MustCompile(`^\s*[\w.-]+\.go:\d+: `)
	// scriptSkip matches a skip command in a testscript log.
	scriptSkip = regexp.MustCompile(`> (?:\[\S+\] )*skip '(.*)'`)
	crashLine  = regexp.MustCompile(`^(panic|fatal error): |^WARNING: DATA RACE`)
	// scriptFailure matches the failed command of a testscript log, and the assertion of a browser test.
	scriptFailure = regexp.MustCompile(`^\s*(FAIL: |\w*Error: |Locator: |Expected\b.*: |Received\b.*: |- waiting for |\d+\) .*\.spec\.ts:|> +\d+ \|)`)
)

// reasonOf returns the reason for a skip: the test's last log line, or a script's last skip command.
func reasonOf(output []string) string {
	var reason string
	for _, line := range output {
		if at := position.FindString(line); at != "" {
			reason = strings.TrimSpace(line[len(at):])
		}
		if m := scriptSkip.FindStringSubmatch(line); m != nil {
			reason = m[1]
		}
	}
	return reason
}
