package e2e

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/nvmltest"
)

const genericDevicePlugin = "github.com/squat/generic-device-plugin@v0.0.0-20260515115838-2cc50b05d4d2"

func TestDeviceScripts(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	t.Parallel()
	params := scriptParams(t)
	params.Dir, params.Cmds = "testdata/devices", maps.Clone(params.Cmds)
	params.Cmds["expand"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(os.Expand(ts.ReadFile(args[0]), ts.Getenv)), 0o644))
	}
	params.Cmds["port"] = func(ts *testscript.TestScript, _ bool, args []string) {
		ts.Setenv(args[0], "127.0.0.1:"+strconv.Itoa(takePorts(1)))
	}
	params.Cmds["nvidia-driver"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		driverRoot := filepath.Join(root, "driver-"+ts.Name())
		ts.Check(nvmltest.Install(driverRoot))
		ts.Setenv("DRIVER", driverRoot)
		ts.Setenv("PATH", driverRoot+"/bin:"+ts.Getenv("PATH"))
	}
	params.Cmds["build-device-plugin"] = func(ts *testscript.TestScript, _ bool, _ []string) {
		ts.Setenv("SOCKETS", filepath.Join(root, "k")) // socket paths are limited to 107 bytes
		cmd := exec.Command("go", "install", genericDevicePlugin)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOBIN="+bin)
		if out, err := cmd.CombinedOutput(); err != nil {
			ts.Fatalf("%v: %s", err, out)
		}
	}
	testscript.Run(t, params)
}
