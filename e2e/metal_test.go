package e2e

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestMetal runs each script in testdata/metal in its own network namespace, with the machines of
// e2e/metallab. Scripts run one at a time, because every boot is emulated. Only bios runs outside
// the full suite.
func TestMetal(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("the lab's BIOS images are built with programs for amd64")
	}
	if !suite.IsFull() { // the full suite's guests need the CPUs for themselves
		t.Parallel()
	}
	files, _ := filepath.Glob("testdata/metal/*.txtar")
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".txtar")
		t.Run(name, func(t *testing.T) {
			if name != "bios" {
				suite.Full(t)
			}
			// The namespace has no network, so the parent process downloads and builds everything.
			const variable = "BERTH_METAL_LAB"
			prepared := os.Getenv(variable)
			if prepared == "" {
				encoded, _ := json.Marshal(prepareLab(t, name))
				prepared = string(encoded)
			}
			if !netnstest.Enter(t, "BERTH_BINARY="+filepath.Join(bin, "berth"), variable+"="+prepared) {
				return
			}
			params := scriptParams(t)
			params.Dir, params.Files = "", []string{file}
			params.Cmds = maps.Clone(commands)
			params.Cmds["phase"] = cmdPhase
			params.Setup = func(env *testscript.Env) error {
				var variables map[string]string
				if err := json.Unmarshal([]byte(prepared), &variables); err != nil {
					return err
				}
				for name, value := range variables {
					env.Setenv(name, value)
				}
				env.Defer(func() { showConsoles(t, env.WorkDir) })
				return newCluster(env)
			}
			testscript.Run(t, params)
		})
	}
}

// prepareLab returns a script's variables: LAB is metallab, PACKAGES the root for the ramdisk, INIT
// its init, and IMAGE a disk image. Scripts named arm64 and debian get theirs.
func prepareLab(t *testing.T, script string) map[string]string {
	arch, emulator := "amd64", "qemu-system-x86_64"
	if script == "arm64" {
		arch, emulator = "arm64", "qemu-system-aarch64"
	}
	if _, err := exec.LookPath(emulator); err != nil {
		t.Skipf("%s is not installed", emulator)
	}
	dir := t.TempDir()
	cache, _ := os.UserCacheDir()
	v := map[string]string{"LAB": dir + "/metallab", "INIT": filepath.Join(bin, "berthd"), "IMAGE": dir + "/image.raw", "XDG_CACHE_HOME": cache}
	if err := build("..", "./e2e/metallab", v["LAB"]); err != nil {
		t.Fatal(err)
	}
	fetch := exec.CommandContext(t.Context(), v["LAB"], "packages", arch)
	fetch.Stderr = t.Output()
	packages, err := fetch.Output()
	if err != nil {
		t.Skipf("cannot fetch Debian packages: %v", err)
	}
	v["PACKAGES"] = strings.TrimSpace(string(packages))
	if script == "debian" {
		v["IMAGE"] = guest.DebianFor(t)
	} else if err := guest.For(t, arch).Disk(t.Context(), v["IMAGE"], "seed | grep -e hostname -e mac_address"); err != nil {
		t.Fatal(err)
	}
	if arch != runtime.GOARCH {
		t.Setenv("GOARCH", arch)
		v["INIT"] = dir + "/init"
		if err := build("..", "./agent/internal/metal/ramdisk/testdata/init", v["INIT"]); err != nil {
			t.Fatal(err)
		}
	}
	return v
}

// showConsoles logs the end of each machine's serial output if the test has failed.
func showConsoles(t *testing.T, work string) {
	consoles, _ := filepath.Glob(filepath.Join(work, "*", "console"))
	for _, name := range consoles {
		if text, _ := os.ReadFile(name); t.Failed() {
			t.Logf("%s:\n%s", name, strings.ReplaceAll(string(text[max(0, len(text)-8<<10):]), "\x1b", "^["))
		}
	}
}

// cmdPhase waits until a machine has settled in a phase, and prints its status: phase m1 active
func cmdPhase(ts *testscript.TestScript, _ bool, args []string) {
	const template = `{{if index . "quarantine"}}quarantined{{else if not (index . "operation")}}{{.phase}}{{end}}`
	within := time.Duration(suite.Size(10, 30)) * time.Minute
	var state string
	for deadline := time.Now().Add(within); state != args[1] && state != "quarantined" && time.Now().Before(deadline); time.Sleep(time.Second) {
		state, _, _ = output(ts, []string{"berth", "machine", "status", args[0], "-t", template})
		state = strings.TrimSpace(state)
	}
	ts.Check(ts.Exec("berth", "machine", "status", args[0]))
	if state != args[1] {
		ts.Fatalf("%s is not %s", args[0], args[1])
	}
}
