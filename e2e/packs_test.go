package e2e

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestPacks runs each script in testdata/packs in its own lab. Only postgresql runs outside the full
// suite. It does not run in parallel, because building the images would slow the guests of other tests.
func TestPacks(t *testing.T) {
	scripts, _ := filepath.Glob("testdata/packs/*.sh")
	for _, script := range scripts {
		name := strings.TrimSuffix(filepath.Base(script), ".sh")
		t.Run(name, func(t *testing.T) {
			if name != "postgresql" {
				suite.Full(t)
			}
			runPackTest(t, script)
		})
	}
}

// runPackTest runs a script with cloudlab/packtest, and returns its output.
func runPackTest(t *testing.T, script string, env ...string) string {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	for _, program := range []string{"ip", "ethtool", "pgrep", "containerd", "runc", "apt-get", "mkfs.xfs"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not in PATH; make test provides it", program)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), suite.Size(45*time.Minute, 90*time.Minute))
	defer cancel()
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, "cloudlab/packtest", script)
	cmd.Env = append(os.Environ(), "BERTH_BINARY="+filepath.Join(bin, "berth"))
	cmd.Env = append(cmd.Env, env...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stdout = io.MultiWriter(t.Output(), &output)
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	if cmd.ProcessState.ExitCode() == 77 {
		t.Skip(output.String())
	}
	if err != nil {
		t.Fatal(err)
	}
	return output.String()
}
