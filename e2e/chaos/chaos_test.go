package chaos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/suite"
)

var (
	faultCount = flag.Int("faults", 16, "number of faults, divided between the 3-server and the 5-server cluster")
	seed       = flag.Uint64("seed", 1, "seed of the fault sequence")
	only       = flag.String("only", "", "inject only the fault with this name")
)

// sandboxEnv is set for the test process that runs inside the namespaces.
const sandboxEnv = "BERTH_CHAOS_SANDBOX"

// skipReason explains why TestChaos cannot run on this host.
var skipReason string

func TestMain(m *testing.M) {
	_, ipErr := exec.LookPath("ip")
	_, nsenterErr := exec.LookPath("nsenter")
	switch {
	case os.Getenv(sandboxEnv) != "" && os.Getpid() == 1:
	case os.Getenv("BERTH_BINARY") == "":
		skipReason = "BERTH_BINARY is not set; run make chaos"
	case os.Geteuid() != 0:
		skipReason = "network namespaces need root"
	case ipErr != nil:
		skipReason = "ip (iproute2) is not installed"
	case nsenterErr != nil:
		skipReason = "nsenter (util-linux) is not installed"
	default:
		cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), sandboxEnv+"=1"), os.Stdout, os.Stderr
		// With Unshareflags, Go also makes all mounts private.
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		err := cmd.Run()
		if cmd.ProcessState != nil {
			os.Exit(cmd.ProcessState.ExitCode())
		}
		skipReason = fmt.Sprintf("cannot create namespaces: %v", err)
	}
	os.Exit(m.Run())
}

func TestChaos(t *testing.T) {
	suite.Full(t)
	if skipReason != "" {
		t.Skip(skipReason)
	}
	setUpRouter(t)
	random := rand.New(rand.NewPCG(*seed, 0))
	plan := planFaults(t, random, *faultCount, *only)
	var wg sync.WaitGroup
	for size, faults := range map[int][]fault{3: plan[:len(plan)/2], 5: plan[len(plan)/2:]} {
		wg.Go(func() { t.Run(fmt.Sprintf("servers=%d", size), func(t *testing.T) { run(t, size, faults) }) })
	}
	wg.Wait()
}

func run(t *testing.T, size int, faults []fault) {
	c := newCluster(t, size)
	c.eventually("initial membership", c.converged)
	steady := startTasks(c)
	w := startWorkload(c)
	defer w.stop()
	c.eventually("the first allocation", w.grants.observed)
	injected := map[string]int{}
	for i, f := range faults {
		t.Logf("%s fault %d of %d: %s", time.Now().Format(time.TimeOnly), i+1, len(faults), f.name)
		f.inject(c)
		injected[f.name]++
		// Wait for a quorum only, so that the next fault can hit servers that are still catching up.
		c.eventually("a write after "+f.name, func() error { return w.insert(t.Context(), c.anyServer()) })
		time.Sleep(500 * time.Millisecond)
		steady.checkProcesses(f.name)
	}
	c.eventually("membership after the faults", c.converged)

	c.stop(syscall.SIGKILL, c.servers[:size/2]...)
	c.stop(syscall.SIGTERM, c.servers[size/2:]...)
	w.stop()
	c.start(c.servers...)
	c.eventually("membership after restarting every server", c.converged)

	t.Logf("seed %d, %d faults: %v", *seed, len(faults), injected)
	t.Logf("%d server restarts, none failed", c.starts-size)
	steady.finish()
	w.check()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
