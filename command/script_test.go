package command

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/agent"
	"github.com/berthd/berth/drivers/container"
	"github.com/berthd/berth/drivers/exec/shim"
	"github.com/berthd/berth/drivers/qemu/accel"
	"github.com/berthd/berth/internal/lib/reexec"
	"github.com/berthd/berth/server"
)

func TestMain(m *testing.M) {
	reexec.Dispatch(slices.Concat([]reexec.Process{shim.Helper, container.Helper, accel.Helper}, agent.Helpers, server.Helpers)...)
	run := func() { os.Exit(Main(context.Background(), os.Args[1:], OSStreams(), allLinked...)) }
	testscript.Main(m, map[string]func(){"berth": run, "berthd": run})
}

// TestScripts runs berth as a subprocess against a fake cluster, and checks its output and exit
// codes.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		UpdateScripts:       *update,
		Setup: func(env *testscript.Env) error {
			f := newFakeCluster()
			env.Values["fake"] = f
			env.Setenv("BERTH_ADDR", serveFake(env.T().(testing.TB), f))
			env.Setenv("TZ", "UTC")
			env.Setenv("BERTH_SETTLE", "0s")
			env.Setenv("GOGC", "400") // saves a quarter of a short command's CPU time
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits":    cmdExits,
			"electing": cmdElecting,
		},
	})
}

// cmdExits runs a command and checks its exit code: exits 2 berth job run huge.hcl
func cmdExits(ts *testscript.TestScript, _ bool, args []string) {
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	code := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Fatalf("%v", err)
		}
		code = exit.ExitCode()
	}
	if code != want {
		ts.Fatalf("exit code %d, want %d", code, want)
	}
}

// cmdElecting makes the next calls fail with "no leader": electing 2
func cmdElecting(ts *testscript.TestScript, _ bool, args []string) {
	n, err := strconv.Atoi(args[0])
	ts.Check(err)
	f := ts.Value("fake").(*fakeCluster)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.electing = n
}
