package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/netnstest"
)

// stepEnd separates the output of consecutive steps.
const stepEnd = "--- end of step ---"

var fencedBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

// step is a shell block of the tutorial, and the text block that shows its output.
type step struct{ commands, output string }

// TestTutorial runs the commands of docs/start/tutorial.md in one shell and checks the output that the
// page shows. It uses a simulated host, because the tutorial uses the default ports.
func TestTutorial(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	t.Parallel()
	if !netnstest.Enter(t, "BERTH_BINARY="+filepath.Join(bin, "berth")) {
		return
	}
	checkTutorial(t, "tutorial.md", runShell)
}

// checkTutorial passes the commands of a page in docs/start to run, which returns their output.
func checkTutorial(t *testing.T, name string, run func(t *testing.T, script string) string) {
	steps := readTutorial(t, name)
	var script strings.Builder
	for _, s := range steps {
		script.WriteString(s.commands + "echo '" + stepEnd + "'\n")
	}
	outputs := strings.Split(run(t, script.String()), stepEnd)
	for i, s := range steps {
		if missing := firstMissingLine(outputs[i], s.output); missing != "" {
			t.Errorf("the output of\n%s\nlacks %q:%s", s.commands, missing, outputs[i])
		}
	}
}

func readTutorial(t *testing.T, name string) (steps []step) {
	page, err := os.ReadFile("../docs/start/" + name)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range fencedBlock.FindAllStringSubmatch(string(page), -1) {
		switch {
		case block[1] == "sh":
			steps = append(steps, step{commands: block[2]})
		case block[1] == "text" && len(steps) > 0:
			steps[len(steps)-1].output += block[2]
		default:
			t.Fatalf("this block would not be tested:\n%s", block[0])
		}
	}
	if len(steps) == 0 {
		t.Fatal("the tutorial has no commands")
	}
	return steps
}

// runShell runs a script in an empty directory and returns its output. It fails the test if a
// command fails or anything is left behind.
func runShell(t *testing.T, script string) string {
	work, err := os.MkdirTemp(root, "") //nolint:usetesting // t.TempDir removes without looking for mounts
	if err != nil {
		t.Fatal(err)
	}
	defer killBelow(work)
	log, err := os.Create(filepath.Join(work, "shell.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-ec", script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = work, log, log
	cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + work, "TMPDIR=" + work, allowEmulation + "=true"}
	if err := cmd.Run(); err != nil {
		(&cluster{t: t, work: work}).showLogs()
		t.Fatalf("the tutorial failed: %v", err)
	}
	for _, left := range leftovers(work) {
		t.Errorf("left behind: %s", left)
	}
	output, err := os.ReadFile(log.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(output)
}

// firstMissingLine returns the first line of want that does not occur in got, in order. The amount
// of white space is ignored, and "..." matches any text.
func firstMissingLine(got, want string) string {
	for line := range strings.Lines(want) {
		pattern := regexp.QuoteMeta(strings.Join(strings.Fields(line), " "))
		pattern = strings.NewReplacer(`\.\.\.`, `.*`, " ", ` +`).Replace(pattern)
		match := regexp.MustCompile(`(?m)^ *` + pattern + `$`).FindStringIndex(got)
		if match == nil {
			return strings.TrimSpace(line)
		}
		got = got[match[1]:]
	}
	return ""
}
