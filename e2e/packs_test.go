package e2e

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
)

// briefConformance are the conformance steps that the full tier runs for every pack.
const briefConformance = "STEPS=install write lose_member upgrade"

// wholeConformance lists the scripts whose steps all run in the full tier. The release tier runs all steps of every script.
var wholeConformance = []string{"postgresql_conformance", "redis_conformance"}

// TestPacks runs each script in testdata/packs in its own lab. It does not run in parallel with other
// tests, because building the images would slow their guests.
func TestPacks(t *testing.T) {
	suite.Full(t)
	var others []string
	for _, name := range scriptNames("testdata/packs/", ".sh") {
		if !strings.HasPrefix(name, "kubernetes") {
			others = append(others, name)
			continue
		}
		t.Run(name, func(t *testing.T) { // alone, because its guests need the CPUs
			suite.Release(t)
			runPackTest(t, "testdata/packs/"+name+".sh")
		})
	}
	overlap(t, others, func(t *testing.T, name string) {
		var env []string
		if strings.HasSuffix(name, "_conformance") && !slices.Contains(wholeConformance, name) && !suite.IsRelease() {
			env = append(env, briefConformance)
			t.Run("other_steps", func(t *testing.T) { suite.Release(t) })
		}
		runPackTest(t, "testdata/packs/"+name+".sh", env...)
	})
}

// runPackTest runs a script with cloudlab/packtest, and returns its output.
func runPackTest(t *testing.T, script string, env ...string) string {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	for _, program := range []string{"ip", "ethtool", "pgrep", "containerd", "runc", "apt-get", "mkfs.xfs"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not in PATH; the Makefile provides it", program)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Minute)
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
