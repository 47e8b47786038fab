package main

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/berthd/berth/internal/testkit/suite"
)

// releaseSkip is the kind of the skips that the release tier makes up for.
const releaseSkip = "left to the release tier"

// expectedSkips lists the reasons for which a test may be skipped on a Debian host that has everything
// that the Makefile installs. A failed installation, a failed download and a lack of privileges are not
// among them.
var expectedSkips = []struct {
	kind    string
	reasons *regexp.Regexp
}{
	{releaseSkip, anyOf(suite.ReleaseSkipReason)},
	{"run by another target or process", anyOf(
		suite.SkipReason, "runs in the guests of",
	)},
	{"left out of the race stage", anyOf(
		"-short", "boots dozens of guests", "takes longer than 10 s", "writes 64 MiB", "parses several MiB",
	)},
	{"not applicable", anyOf(
		"the driver does not declare the capability", "the factory does not set", "the snapshot has no lscpu output",
		"QEMU does not start with so little memory",
	)},
	{"need optional data", anyOf(
		"BERTH_TESTDATA", "no captured machines", "no sysfs snapshots",
	)},
	{"need hardware or a kernel feature", anyOf(
		"tests do not use KVM", "needs passthrough devices", "needs vhost", "free hugepages", "this cgroup version is not mounted",
		"this kernel cannot", "needs amd64",
	)},
}

func anyOf(phrases ...string) *regexp.Regexp {
	for i, phrase := range phrases {
		phrases[i] = regexp.QuoteMeta(phrase)
	}
	return regexp.MustCompile(strings.Join(phrases, "|"))
}

// skip is a test that did not run, and why.
type skip struct{ Package, Test, Reason string }

// kind returns the kind of an expected skip, or "".
func (s skip) kind() string {
	for _, e := range expectedSkips {
		if e.reasons.MatchString(s.Reason) {
			return e.kind
		}
	}
	return ""
}

// skipLines counts the expected skips by kind, and lists the others.
func skipLines(skipped []skip) string {
	var expected, unexpected strings.Builder
	byKind := map[string]int{}
	for _, s := range skipped {
		byKind[s.kind()]++
		if s.Reason == "" {
			s.Reason = "NO REASON GIVEN: state why the test is skipped"
		}
		if s.kind() == "" {
			fmt.Fprintf(&unexpected, "unexpected skip: %s %s: %s\n", s.Package, s.Test, s.Reason)
		}
	}
	for _, e := range expectedSkips {
		if n := byKind[e.kind]; n > 0 {
			fmt.Fprintf(&expected, "skipped: %d %s\n", n, e.kind)
		}
	}
	if unexpected.Len() > 0 {
		unexpected.WriteString("Install what these tests need from hack/needs.mk, or add their reason to hack/testsum/skips.go.\n")
	}
	return expected.String() + unexpected.String()
}

var (
	// childPrefix matches the indentation of a test that netnstest runs in a child process.
	childPrefix = regexp.MustCompile(`^\s*(?:[\w.-]+\.go:\d+: )?\| `)
	// scriptCommand matches a command in a testscript log.
	scriptCommand = regexp.MustCompile(`^\s*(?:testscript\.go:\d+: )?> (.*)`)
)

// reasonOf returns the reason for a skip: an expected one, after which cleanups may have logged, or else
// the test's last message. The log of a script is not a message, and the skip of a tier needs none.
func reasonOf(output []string) string {
	var reason, command string
	for _, line := range output {
		line = childPrefix.ReplaceAllString(line, "")
		if m := scriptCommand.FindStringSubmatch(line); m != nil {
			command = m[1]
		} else if at := position.FindString(line); at != "" && !strings.Contains(at, "testscript.go") && (skip{Reason: reason}).kind() == "" {
			reason = strings.TrimSpace(line[len(at):])
		}
	}
	switch {
	case strings.HasPrefix(command, "[!full] skip"):
		return suite.SkipReason
	case strings.HasPrefix(command, "[!release] skip"):
		return suite.ReleaseSkipReason
	}
	return reason
}
