package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// forEachScript calls f with the path and the text of each file below e2e that has the extension.
func forEachScript(t *testing.T, extension string, f func(path, text string)) {
	must(t, filepath.WalkDir(filepath.Join(repository, "e2e"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != extension {
			return err
		}
		text, err := os.ReadFile(path)
		f(path, string(text))
		return err
	}))
}

var (
	// conditional matches a command of testscript that has conditions, and captures those and the command.
	conditional = regexp.MustCompile(`(?m)^((?:\[\S+\] +)+)(.*)`)
	// alwaysCovered matches the conditions whose commands run in the full tier on every host.
	alwaysCovered = regexp.MustCompile(`\[(!?full|vzdump)\] +`)
)

// silentConditions returns the commands of a script that a host or tier can leave out without a reported skip.
func silentConditions(archive string) (lines []string) {
	script, _, _ := strings.Cut(archive, "\n-- ")
	for _, m := range conditional.FindAllStringSubmatch(script, -1) {
		if alwaysCovered.ReplaceAllString(m[1], "") != "" && !strings.HasPrefix(m[2], "skip") {
			lines = append(lines, m[0])
		}
	}
	return lines
}

func TestSilentConditions(t *testing.T) {
	for line, silent := range map[string]bool{
		"[exec:cosign] exec cosign":     true,
		"[!exec:restic] stop":           true,
		"[full] [exec:npx] exec npx":    true,
		"[!release] stop":               true,
		"[!exec:restic] skip 'restic'":  false,
		"[!release] skip":               false,
		"[!full] stop":                  false,
		"dev\n-- a.ini --\n[section] x": false,
	} {
		if got := silentConditions(line); (len(got) > 0) != silent {
			t.Errorf("%q: got %q, want silent = %v", line, got, silent)
		}
	}
}

func TestScriptsReportTheirSkips(t *testing.T) {
	forEachScript(t, ".txtar", func(path, text string) {
		for _, line := range silentConditions(text) {
			t.Errorf("%s can pass without running %q: skip the script unless the condition holds", path, line)
		}
	})
}

func TestLabScriptsDoNotNegateMatches(t *testing.T) {
	negated := regexp.MustCompile(`(?m)^[^#\n]*(!|\bnot) (prints|mentions) .*`)
	forEachScript(t, ".sh", func(path, text string) {
		for _, line := range negated.FindAllString(text, -1) {
			t.Errorf("%s: %q passes if its command fails: use omits", path, line)
		}
	})
}

func TestLabChecks(t *testing.T) {
	for check, want := range map[string]bool{
		"prints a answer 0": true, "prints b answer 0": false, "prints a answer 1": false,
		"omits a answer 0": false, "omits b answer 0": true, "omits b answer 1": false,
		"mentions a answer 0": true, "mentions b answer 1": false, "mentions a answer 1": true,
	} {
		const setUp = `. "$0"; trap - EXIT; answer() { echo a; return "$1"; }; `
		out, err := exec.CommandContext(t.Context(), "bash", "-c", setUp+check, filepath.Join(repository, "e2e/cloudlab/lib.sh")).CombinedOutput()
		if (err == nil) != want {
			t.Errorf("%s: got %v, want success = %v\n%s", check, err, want, out)
		}
	}
}
