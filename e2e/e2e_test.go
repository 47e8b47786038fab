package e2e

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/internal/testkit/suite"
)

var (
	update = flag.Bool("update", false, "rewrite the expected output in scripts")
	keep   = flag.Bool("keep", false, "keep the scripts' directories, with the logs of the daemons")
)

// root holds all files that scripts create. bin is inside it, and first in their PATH.
var root, bin string

// allowEmulation is set for every agent, so that the tests run VMs on hosts without KVM.
const allowEmulation = "BERTH_AGENT_QEMU_ALLOW_EMULATION"

func TestMain(m *testing.M) {
	reexec.Dispatch(accel.Helper)
	// Scripts mostly wait, so several can run concurrently on a small host.
	_ = flag.Set("test.parallel", "4")
	flag.Parse()
	_ = os.Setenv(allowEmulation, "true")
	os.Exit(run(m))
}

func run(m *testing.M) int {
	if unable() != "" {
		return m.Run() // each test logs why it is skipped
	}
	var err error
	if root, err = os.MkdirTemp("", "berth-e2e-"); err != nil {
		fmt.Println(err)
		return 1
	}
	bin = filepath.Join(root, "bin")
	if err := binary(); err != nil {
		fmt.Println(err)
		return 1
	}
	code := m.Run()
	if *keep {
		fmt.Println("kept:", root)
		return code
	}
	if err := removeTree(root); err != nil {
		fmt.Println(err)
		return 1
	}
	return code
}

// unable returns why the tests cannot run here, or "".
func unable() string {
	switch {
	case runtime.GOOS != "linux":
		return "the exec driver needs Linux"
	case os.Geteuid() != 0:
		return "the exec driver needs root"
	case testing.Short():
		return "it takes minutes"
	}
	return ""
}

// binary installs berth, berthd and berth-tools in bin.
func binary() error {
	if err := os.Mkdir(bin, 0o755); err != nil {
		return err
	}
	if os.Getenv("BERTH_BINARY") == "" {
		return buildPrograms(bin, "berth", "berthd", "berth-tools")
	}
	berth, err := filepath.EvalSymlinks(os.Getenv("BERTH_BINARY"))
	if err != nil {
		return err
	}
	errs := []error{os.Symlink(berth, filepath.Join(bin, "berth"))}
	for _, name := range []string{"berthd", "berth-tools", "check"} {
		sibling := filepath.Join(filepath.Dir(berth), name)
		if _, err := os.Stat(sibling); err == nil { // releases up to df3de830 are one program, and check needs make check-files
			errs = append(errs, os.Symlink(sibling, filepath.Join(bin, name)))
		}
	}
	return errors.Join(errs...)
}

// buildPrograms builds programs of cmd into dir.
func buildPrograms(dir string, names ...string) error {
	for _, name := range names {
		if err := build("../", "./cmd/"+name, filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}

func build(dir, pkg, out string) error {
	cmd := exec.Command("go", "build", "-o", out, pkg)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building %s: %w\n%s", pkg, err, text)
	}
	return nil
}

// removeTree removes dir unless it contains a mount point, whose content would be deleted too.
func removeTree(dir string) error {
	if left := mountsBelow(dir); len(left) > 0 {
		return fmt.Errorf("not removed, because it contains mounts: %s", strings.Join(left, ", "))
	}
	return os.RemoveAll(dir)
}

// TestScripts runs the scripts in testdata/script. It finishes before the parallel tests start,
// because network boot in TestMetal is very slow on a saturated host.
func TestScripts(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	runScripts(t, scriptParams(t))
}

// TestIdleScripts runs the scripts in testdata/idle while no other script runs. Their best-effort
// tasks get only the CPU time that nothing else uses.
func TestIdleScripts(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	params := scriptParams(t)
	params.Dir = "testdata/idle"
	testscript.Run(t, params)
}

func scriptParams(t *testing.T) testscript.Params {
	work, err := os.MkdirTemp(root, "") //nolint:usetesting // t.TempDir removes without looking for mounts
	if err != nil {
		t.Fatal(err)
	}
	return testscript.Params{
		Dir:                 "testdata/script",
		WorkdirRoot:         work, // testscript leaves it to us to remove it
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		UpdateScripts:       *update,
		Setup:               newCluster,
		Cmds:                commands,
		Condition:           condition,
	}
}
