package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/internal/testkit/transittest"
)

// The timeouts are generous for busy hosts. Every wait returns as soon as its condition holds.
const (
	startWithin  = 20 * time.Second
	endWithin    = 40 * time.Second
	pollInterval = 50 * time.Millisecond
	// maxRetryDelay bounds the backoff of wait-for. Each attempt starts a process, so retrying at
	// pollInterval would take half a CPU.
	maxRetryDelay = 500 * time.Millisecond
)

// cluster holds the daemons of one script.
type cluster struct {
	t    testing.TB
	work string // the script's directory, with a data directory and a log per daemon

	daemons map[string]*daemon
	servers []string // server names, in the order in which they were assigned ports
	address string   // their addresses, the initial BERTH_ADDR

	asker *asker // nil unless the script sends requests

	keyService *transittest.Service // nil unless the script has started one
}

// daemon is a long-running process. A name can be reused after it exits.
type daemon struct {
	name  string
	cmd   *exec.Cmd
	ended chan struct{} // closed when err is set
	err   error
}

// newCluster sets up a script's environment and its cleanup.
func newCluster(env *testscript.Env) error {
	c := &cluster{t: env.T().(testing.TB), work: env.WorkDir, daemons: map[string]*daemon{}}
	env.Values[clusterKey{}] = c
	env.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	env.Setenv("NO_COLOR", "1")
	env.Setenv("TZ", "UTC")
	env.Setenv("BERTH_SETTLE", "1s")
	env.Setenv("GOGC", "400")                           // saves a quarter of a short command's CPU time; daemons do not inherit it
	env.Setenv("BERTH_AGENT_CONTAINER_PRIVATE", "true") // never the host's containerd
	env.Setenv(allowEmulation, "true")
	env.Setenv("DOCKER_CONFIG", env.WorkDir)
	env.Setenv("BERTH_ADDR", "")
	repo, err := filepath.Abs("..")
	env.Setenv("REPO", repo)
	env.Setenv("RELEASE", released())
	env.Setenv("SCREENSHOTS", os.Getenv("BERTH_SCREENSHOTS"))
	env.Defer(c.cleanup)
	return errors.Join(err, hideHostConditions(env))
}

// hideHostConditions points the agents' checks at an empty root, so that the load and the kernel log of
// the host do not change a script's output.
func hideHostConditions(env *testscript.Env) error {
	root := filepath.Join(env.WorkDir, ".host")
	env.Setenv("BERTH_AGENT_CONDITIONS_ROOT", root)
	if err := os.MkdirAll(filepath.Join(root, "dev"), 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, "dev/kmsg"), nil, 0o644)
}

type clusterKey struct{}

func clusterOf(ts *testscript.TestScript) *cluster { return ts.Value(clusterKey{}).(*cluster) }

// ports allocates below the kernel's ephemeral range and the agent's default range.
var ports = struct {
	sync.Mutex
	next int
}{next: 10000 + rand.IntN(8000)}

// takePorts returns the first of n consecutive unused ports.
func takePorts(n int) int {
	ports.Lock()
	defer ports.Unlock()
	for {
		if ports.next+n > 20000 {
			ports.next = 10000
		}
		first := ports.next
		ports.next += n
		if allFree(first, n) {
			return first
		}
	}
}

func allFree(first, n int) bool {
	for p := first; p < first+n; p++ {
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(p))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}

// assignPorts assigns a server's ports, exports them as NAME_http and so on, and adds the server
// to BERTH_ADDR.
func (c *cluster) assignPorts(ts *testscript.TestScript, name string) {
	if slices.Contains(c.servers, name) {
		return
	}
	c.servers = append(c.servers, name)
	first := takePorts(4)
	for i, what := range []string{"http", "grpc", "raft", "gossip"} {
		ts.Setenv(name+"_"+what, "127.0.0.1:"+strconv.Itoa(first+i))
	}
	if c.address != "" {
		c.address += ","
	}
	c.address += ts.Getenv(name + "_grpc")
	ts.Setenv("BERTH_ADDR", c.address)
}

func (c *cluster) log(name string) string { return filepath.Join(c.work, name+".log") }

var upLine = regexp.MustCompile(`berth is starting`)

// start starts a daemon and waits for its startup log line.
func (c *cluster) start(ts *testscript.TestScript, name string, env []string, args ...string) error {
	log, err := os.OpenFile(c.log(name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	before, err := log.Seek(0, 2)
	if err != nil {
		return err
	}
	// Scripts set DAEMON to start another binary, such as $RELEASE.
	d := &daemon{name: name, cmd: exec.Command(cmp.Or(ts.Getenv("DAEMON"), filepath.Join(bin, "berth")), args...), ended: make(chan struct{})}
	d.cmd.Dir = c.work
	d.cmd.Env = append(append(os.Environ(), "TMPDIR="+c.work, "NO_COLOR=1"), env...)
	for _, name := range []string{"PATH", "BERTH_AGENT_CONTAINER_PRIVATE", "BERTH_AGENT_CONTAINER_IMAGE_DIRS", "DOCKER_CONFIG", allowEmulation} {
		d.cmd.Env = append(d.cmd.Env, name+"="+ts.Getenv(name))
	}
	for _, name := range []string{"BERTH_SERVER_HEARTBEAT_TTL", "BERTH_SERVER_AGENT_RESTART_TIMEOUT"} {
		if value := ts.Getenv(name); value != "" {
			d.cmd.Env = append(d.cmd.Env, name+"="+value)
		}
	}
	d.cmd.Stdout, d.cmd.Stderr = log, log
	if err := d.cmd.Start(); err != nil {
		return err
	}
	go func() { // exits with the process, which cleanup waits for
		d.err = d.cmd.Wait()
		close(d.ended)
	}()
	c.daemons[name] = d
	ts.Setenv(name+"_pid", strconv.Itoa(d.cmd.Process.Pid))
	for deadline := time.Now().Add(startWithin); time.Now().Before(deadline); {
		text, _ := os.ReadFile(c.log(name))
		if upLine.Match(text[before:]) {
			return nil
		}
		select {
		case <-d.ended:
			text, _ = os.ReadFile(c.log(name))
			return fmt.Errorf("%s exited: %w\n%s", name, d.err, text[before:])
		case <-time.After(pollInterval):
		}
	}
	return fmt.Errorf("%s did not start within %v", name, startWithin)
}

// signal sends a signal to a daemon, and waits for it to exit if the signal is fatal.
func (c *cluster) signal(name string, sig syscall.Signal) error {
	d := c.daemons[name]
	if d == nil {
		return fmt.Errorf("%s is not running", name)
	}
	if err := d.cmd.Process.Signal(sig); err != nil {
		return err
	}
	if sig != syscall.SIGKILL && sig != syscall.SIGTERM && sig != syscall.SIGINT {
		return nil
	}
	delete(c.daemons, name)
	select {
	case <-d.ended:
	case <-time.After(endWithin):
		_ = d.cmd.Process.Signal(syscall.SIGQUIT) // dumps its goroutines to its log
		<-d.ended
		return fmt.Errorf("%s did not exit within %v of %v", name, endWithin, sig)
	}
	if d.err != nil && sig != syscall.SIGKILL {
		return fmt.Errorf("%s exited with an error: %w", name, d.err)
	}
	return nil
}

// cleanup stops a script's jobs and daemons, and checks that nothing is left behind.
func (c *cluster) cleanup() {
	if !c.t.Failed() {
		c.stopJobs()
	}
	for _, name := range slices.Sorted(maps.Keys(c.daemons)) {
		d := c.daemons[name]
		select {
		case <-d.ended:
			c.t.Errorf("%s exited unexpectedly: %v", name, d.err)
			delete(c.daemons, name)
			continue
		default:
		}
		sig := syscall.SIGTERM
		if c.t.Failed() {
			sig = syscall.SIGKILL
		}
		if err := c.signal(name, sig); err != nil {
			c.t.Error(err)
		}
	}
	if !c.t.Failed() {
		for _, left := range leftovers(c.work) {
			c.t.Errorf("left behind: %s", left)
		}
	}
	if c.t.Failed() {
		c.showLogs()
	}
	killBelow(c.work)
}

// stopJobs stops every job, and waits until no task is left.
func (c *cluster) stopJobs() {
	berth := func(args ...string) (string, error) {
		cmd := exec.Command(filepath.Join(bin, "berth"), args...)
		cmd.Env = append(os.Environ(), "BERTH_ADDR="+c.address)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if len(tasksBelow(c.work)) == 0 {
		return
	}
	list, err := berth("job", "status", "-owned", "-namespace", "*", "-t", `{{range .}}{{.namespace}} {{.name}} {{.owner}}{{"\n"}}{{end}}`)
	if err != nil {
		c.t.Errorf("listing the jobs to stop: %v: %s", err, list)
	}
	for line := range strings.Lines(list) {
		f := strings.Fields(line)
		if len(f) == 3 { // its owner may be gone already, and a job that remains is reported below
			_, _ = berth(append([]string{"delete", "-yes", "-namespace", f[0]}, strings.Split(f[2], "/")...)...)
		}
		if len(f) != 2 {
			continue
		}
		if out, err := berth("job", "stop", "-detach", "-purge", "-yes", "-namespace", f[0], f[1]); err != nil {
			// A finished run of a scheduled job may have been deleted since the listing.
			if _, gone := berth("job", "status", "-namespace", f[0], f[1]); gone == nil {
				c.t.Errorf("stopping %s: %v: %s", f[1], err, out)
			}
		}
	}
	left := func() string { return fmt.Sprint(tasksBelow(c.work), cgroupsBelow(c.work)) }
	for deadline := time.Now().Add(endWithin); left() != "[] []"; time.Sleep(pollInterval) {
		if time.Now().After(deadline) {
			c.t.Errorf("tasks remain %v after their jobs were stopped: %v\n%s%s", endWithin, tasksBelow(c.work), stuck(c.work), c.dump())
			return
		}
	}
}

// dump kills the daemons and returns the stacks of their task goroutines.
func (c *cluster) dump() string {
	var b strings.Builder
	for name, d := range c.daemons {
		_ = d.cmd.Process.Signal(syscall.SIGQUIT) // dumps its goroutines to its log
		<-d.ended
		delete(c.daemons, name)
		text, _ := os.ReadFile(c.log(name))
		for goroutine := range strings.SplitSeq(string(text), "\n\n") {
			if strings.HasPrefix(goroutine, "goroutine ") && strings.Contains(goroutine, "runner.(*task).run") {
				fmt.Fprintf(&b, "%s: %s\n\n", name, goroutine)
			}
		}
	}
	return b.String()
}

func (c *cluster) showLogs() {
	logs, _ := filepath.Glob(filepath.Join(c.work, "*.log"))
	for _, name := range logs {
		text, _ := os.ReadFile(name)
		const most = 6 << 10
		c.t.Logf("%s:\n%s", filepath.Base(name), text[max(0, len(text)-most):])
	}
	tasks, _ := filepath.Glob(filepath.Join(c.work, "*/allocs/*/logs/*.std*.0"))
	for _, name := range tasks[:min(len(tasks), 20)] {
		if text, _ := os.ReadFile(name); len(text) > 0 {
			c.t.Logf("%s: %q", strings.TrimPrefix(name, c.work+"/"), text[max(0, len(text)-1024):])
		}
	}
}
