// Command testsum runs go test and summarizes it: one line per package, the output of failures,
// and the skipped tests. A skip without a reason is a failure.
//
//	testsum [FLAGS] -- GOFLAGS... PACKAGES...   run go test
//	testsum -report FILE...                     print the totals of files that -o wrote
//	testsum -record FILE...                     record their durations in the repository
//	testsum [-area AREA] -list WHAT             print the areas, or an area's needs or stages
//
// The environment selects the tier, as it does for the tests (package suite). Packages start in the
// order of their recorded durations, so that a stage does not end with a long one running alone.
//
// It also divides the tests into areas (areas.go), resumes an interrupted area (plan.go), and
// knows which skips are expected (skips.go). The Makefile uses it. Plain go test runs the same tests.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/testkit/durations"
	"github.com/berthd/berth/internal/testkit/suite"
)

var (
	dir    = flag.String("C", ".", "run go test in this `directory`")
	out    = flag.String("o", "", "write the counts to this `file`")
	report = flag.Bool("report", false, "print the sum of the files given")
	update = flag.Bool("record", false, "record the durations in the files given")
	query  = flag.String("list", "", "print the tier's areas, or the needs or stages of -area: `what`")
	strict = flag.Bool("strict", false, "fail if a test is skipped unexpectedly")
	short  = flag.Bool("short", false, "pass -short to go test, as the race stage does")
	only   = flag.String("area", "", "run only the tests of this `area`")
	resume = flag.String("resume", "", "with -area, record passed tests in this `directory`, and omit those recorded")
)

func main() {
	flag.Parse()
	run := test
	switch {
	case *report:
		run = sum
	case *update:
		run = record
	case *query != "":
		run = printList
	}
	ok, err := run(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "testsum:", err)
		ok = false
	}
	if !ok {
		os.Exit(1)
	}
}

// test runs go test and streams the summary. ok is false if anything failed.
func test(args []string) (ok bool, err error) {
	flags, packages := splitArgs(args)
	if *strict || *resume != "" {
		if err := checkComplete(slices.Concat(strings.Fields(os.Getenv("GOFLAGS")), flags)); err != nil {
			return false, err
		}
	}
	durations.Recorded().LongestFirst(suite.Tier(), packages, packageName)
	r, runs := newReader(os.Stdout), [][]string{packages}
	if *short {
		flags = append(flags, "-short")
	} else {
		r.tier = suite.Tier()
	}
	if *only != "" {
		p, err := planArea(flags, packages)
		if err != nil {
			return false, err
		}
		fmt.Printf("%s: %d to run, %d passed earlier\n", *only, len(p.pending), p.earlier)
		r.progress, runs = &progress{plan: p, journal: currentJournal()}, p.runs
	}
	ok = true
	for _, run := range runs {
		passed, err := goTest(r, *dir, slices.Concat(flags, run))
		if err != nil {
			return false, err
		}
		ok = ok && passed
	}
	if ok { // a failure can abort the remaining tests
		r.failMissing()
	}
	if len(runs) > 0 {
		fmt.Print(r.counts.summary())
	}
	if *out != "" {
		if err := write(*out, r.counts); err != nil {
			return false, err
		}
	}
	return ok && r.counts.ok(*strict), nil
}

var weakensTests = regexp.MustCompile(`^--?(test\.)?((short|list)(=|$)|count=0$)`)

// checkComplete rejects the flags with which a package passes without running its tests in full.
// The journal does not record flags, and the skips that -short causes are expected in every stage.
func checkComplete(flags []string) error {
	if i := slices.IndexFunc(flags, weakensTests.MatchString); i >= 0 {
		return fmt.Errorf("a strict or resumable run cannot use %s: remove it from TESTFLAGS or GOFLAGS", flags[i])
	}
	return nil
}

var selectsTests = regexp.MustCompile(`^--?(test\.)?(run|skip)(=|$)`)

func planArea(flags, patterns []string) (*plan, error) {
	if _, err := findArea(*only); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(flags, selectsTests.MatchString) {
		return nil, errors.New("an area cannot be combined with -run or -skip: omit AREA")
	}
	packages, err := listPackages(*dir, patterns)
	if err != nil {
		return nil, err
	}
	return newPlan(*only, packages, filepath.Join(*dir, "e2e"), currentJournal())
}

func currentJournal() journal { return journal{dir: *resume, release: suite.IsRelease()} }

// goTest runs go test, passes its events to r, and reports whether it exited with 0.
func goTest(r *reader, dir string, args []string) (bool, error) {
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"test", "-json"}, args...)...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return false, err
	}
	if err := cmd.Start(); err != nil {
		return false, fmt.Errorf("starting go test: %w", err)
	}
	readErr := r.read(stdout)
	_ = stdout.Close() // after an error, go test must not block on its output
	err = cmd.Wait()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return false, fmt.Errorf("running go test: %w", err)
	}
	if readErr != nil {
		return false, fmt.Errorf("processing go test's output: %w", readErr)
	}
	return err == nil, nil
}

func write(file string, c counts) error {
	data, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, data, 0o644)
}

// readCounts returns the totals of count files.
func readCounts(files []string) (total counts, err error) {
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return total, err
		}
		var c counts
		if err := json.Unmarshal(data, &c); err != nil {
			return total, fmt.Errorf("%s: %w", file, err)
		}
		total.add(c)
	}
	return total, nil
}

// sum prints the totals of count files.
func sum(files []string) (ok bool, err error) {
	total, err := readCounts(files)
	if err != nil {
		return false, err
	}
	fmt.Print(total.summary())
	return total.ok(*strict), nil
}

func printList([]string) (ok bool, err error) {
	words, err := list(*query, suite.Tier(), *only)
	if err != nil {
		return false, err
	}
	fmt.Println(strings.Join(words, " "))
	return true, nil
}
