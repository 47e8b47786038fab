package main

import (
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/netnstest"
)

func TestReader(t *testing.T) {
	events := []event{
		{Action: "start", Package: "p"},
		{Action: "run", Package: "p", Test: "TestGood"},
		{Action: "output", Package: "p", Test: "TestGood", Output: "chatter\n"},
		{Action: "pass", Package: "p", Test: "TestGood", Elapsed: 12},
		{Action: "output", Package: "p", Test: "TestBad", Output: "    x_test.go:3: want 1\n"},
		{Action: "fail", Package: "p", Test: "TestBad"},
		{Action: "output", Package: "p", Test: "TestKVM", Output: "=== RUN TestKVM\n"},
		{Action: "output", Package: "p", Test: "TestKVM", Output: "    x_test.go:9: no usable /dev/kvm here\n"},
		{Action: "skip", Package: "p", Test: "TestKVM"},
		{Action: "output", Package: "p", Test: "TestHangs", Output: "panic: test timed out\n"},
		{Action: "fail", Package: "p", Elapsed: 2},
		{Action: "pass", Package: "q", Elapsed: 1},
		{Action: "skip", Package: "empty"},
		{Action: "build-output", ImportPath: "broken", Output: "broken.go:1: syntax error\n"},
		{Action: "fail", Package: "broken"},
	}
	var in strings.Builder
	for _, e := range events {
		line, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		in.Write(append(line, '\n'))
	}
	in.WriteString("not JSON, no newline")

	var out strings.Builder
	r := newReader(&out)
	if err := r.read(strings.NewReader(in.String())); err != nil {
		t.Fatal(err)
	}
	if got, want := r.counts.line(), "1 passed, 1 failed, 1 skipped; 2 packages failed"; got != want {
		t.Errorf("counts: %s, want %s", got, want)
	}
	if got, want := r.counts.Skipped[0], (skip{"p", "TestKVM", "no usable /dev/kvm here"}); got != want {
		t.Errorf("skip: %v, want %v", got, want)
	}
	if got, want := r.counts.Failures[0].lines(), "failed: p TestBad\n    x_test.go:3: want 1\n"; got != want {
		t.Errorf("failure: %q, want %q", got, want)
	}
	if got, want := r.counts.Failures[1].lines(), "failed: p TestHangs\npanic: test timed out\n"; got != want {
		t.Errorf("failure: %q, want %q", got, want)
	}
	want := "slow     12.0s  p TestGood\n" +
		"    x_test.go:3: want 1\n" +
		"panic: test timed out\n" +
		"FAIL      2.0s  p\n" +
		"ok        1.0s  q\n" +
		"broken.go:1: syntax error\n" +
		"FAIL      0.0s  broken\n" +
		"not JSON, no newline"
	if out.String() != want {
		t.Errorf("printed:\n%s\nwant:\n%s", out.String(), want)
	}
}

func TestOK(t *testing.T) {
	for name, tc := range map[string]struct {
		counts     counts
		ok, strict bool
	}{
		"all passed":              {counts{Passed: 3}, true, true},
		"a failed test":           {counts{Failed: 1}, false, false},
		"a failed package":        {counts{FailedPackages: 1}, false, false},
		"an expected skip":        {counts{Skipped: []skip{{Reason: "tests do not use KVM"}}}, true, true},
		"a missing program":       {counts{Skipped: []skip{{Reason: "needs haproxy"}}}, true, false},
		"a failed download":       {counts{Skipped: []skip{{Reason: "cannot fetch Debian's kernel: EOF"}}}, true, false},
		"a skip without a reason": {counts{Skipped: []skip{{Test: "T"}}}, false, false},
		"nothing was counted":     {counts{}, true, true},
	} {
		if ok, strict := tc.counts.ok(false), tc.counts.ok(true); ok != tc.ok || strict != tc.strict {
			t.Errorf("%s: ok is %v, and %v if strict; want %v and %v", name, ok, strict, tc.ok, tc.strict)
		}
	}
}

func TestReasonOf(t *testing.T) {
	const script = "    testscript.go:584: WORK=$WORK\n        # A comment. (0.001s)\n        > [!exec:curl] skip 'needs curl'\n"
	child := func(output string) string {
		return "    netns_test.go:25: | === RUN   TestX\n        | " + strings.ReplaceAll(output, "\n", "\n        | ") + "--- SKIP: TestX\n"
	}
	for output, want := range map[string]string{
		"    a_test.go:1: chatter\n    a_test.go:2: needs root\n":                "needs root",
		"    a_test.go:1: needs vhost\n    a_test.go:2: chatter\n":               "needs vhost",
		"    cmd.go:380: needs curl\n" + script:                                  "needs curl",
		"    guest_test.go:57: no guest\n" + script + "        > guest kernel\n": "no guest",
		script + "        > [!full] skip\n":                                      "runs in make test-full",
		script + "        > [!release] skip\n":                                   "runs in make test-release",
		script + "        > [!full] skip\n        > skip\n":                      "",
	} {
		for _, output := range []string{output, child(output)} {
			if got := reasonOf(strings.SplitAfter(output, "\n")); got != want {
				t.Errorf("the reason is %q, want %q, in:\n%s", got, want, output)
			}
		}
	}
}

// TestSkipsOfAChild checks that an expected skip in a child of netnstest hides no other result.
func TestSkipsOfAChild(t *testing.T) {
	const variable = "TESTSUM_SAMPLE"
	if os.Getenv(variable) != "" {
		if netnstest.Enter(t) {
			t.Run("expected", func(t *testing.T) { t.Parallel(); t.Skip("needs vhost") })
			t.Run("unexpected", func(t *testing.T) { t.Parallel(); t.Skip("needs haproxy") })
		}
		return
	}
	t.Setenv(variable, "1")
	var out strings.Builder
	r := newReader(&out)
	if ok, err := goTest(r, ".", []string{"-count=1", "-vet=off", "-run", pattern([]string{t.Name()})}); !ok {
		t.Fatalf("%v\n%s", err, &out)
	}
	var got []string
	for _, s := range r.counts.Skipped {
		if strings.Contains(s.Reason, "need root") {
			t.Skip(s.Reason)
		}
		got = append(got, strings.TrimPrefix(s.Test, t.Name())+": "+s.Reason)
	}
	slices.Sort(got)
	if want := []string{"/expected: needs vhost", "/unexpected: needs haproxy"}; !slices.Equal(got, want) || r.counts.Passed != 1 {
		t.Errorf("%d passed and %q skipped, want 1 and %q", r.counts.Passed, got, want)
	}
}
