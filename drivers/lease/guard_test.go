package lease

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// guarded is a program that writes its state to a file, under a guard.
type guarded struct {
	*testing.T
	dir, state string
	cmd        *exec.Cmd
	exited     chan struct{}
	message    strings.Builder
}

func startGuarded(t *testing.T, pending bool) *guarded {
	if os.Geteuid() != 0 {
		t.Skip("needs root: a PID namespace")
	}
	g := &guarded{T: t, dir: t.TempDir() + "/vm", state: t.TempDir(), exited: make(chan struct{})}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		t.Fatal(err)
	}
	me := Holder{ID: "me", Node: "here", Term: MinTerm}
	if !pending {
		if _, err := Take(t.Context(), g.dir, me, "", nil); err != nil {
			t.Fatal(err)
		}
	}
	script := `readlink /proc/self >pid; cat /proc/self/oom_score_adj >score; while :; do echo >>beats; sleep 0.05; done`
	g.cmd = exec.Command("/proc/self/exe", Guarded(g.dir, me, pending, 0, "/bin/sh", []string{"-c", script})...)
	g.cmd.Dir, g.cmd.Stderr = g.state, &g.message
	g.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: syscall.CLONE_NEWPID}
	if err := g.cmd.Start(); err != nil {
		t.Skipf("cannot create a PID namespace: %v", err)
	}
	go func() {
		_ = g.cmd.Wait()
		close(g.exited)
	}()
	t.Cleanup(func() {
		_ = g.cmd.Process.Kill()
		<-g.exited
	})
	g.waitUntil("it runs", func() bool { return g.beats() > 0 })
	return g
}

func (g *guarded) beats() int {
	b, _ := os.ReadFile(g.state + "/beats")
	return len(b)
}

func (g *guarded) waitUntil(what string, so func() bool) {
	g.Helper()
	for deadline := time.Now().Add(time.Minute); !so(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			g.Fatalf("timed out waiting until %s; guard output: %q", what, g.message.String())
		}
	}
}

// running reports whether the program is running.
func (g *guarded) running() bool {
	n := g.beats()
	time.Sleep(300 * time.Millisecond)
	return g.beats() > n
}

// The guard can lower its own score only with CAP_SYS_RESOURCE. Without it, the test runs in a guest.
func TestProgramKeepsItsOOMScore(t *testing.T) {
	if !grant.CanRaiseLimits() {
		runInGuest(t)
		return
	}
	g := startGuarded(t, false)
	want, _ := os.ReadFile("/proc/self/oom_score_adj")
	if got, err := os.ReadFile(g.state + "/score"); err != nil || string(got) != string(want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// runInGuest runs the calling test as root in a guest.
func runInGuest(t *testing.T) {
	suite.Full(t)
	if testing.Short() {
		t.Skip("the instrumented binary of a -short run is not static")
	}
	self, err := os.Executable()
	if _, missing := exec.LookPath("qemu-system-x86_64"); err != nil || missing != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs qemu-system-x86_64 on amd64")
	}
	g := guest.For(t, "amd64").WithFiles(t, map[string]string{"test": self})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "qemu-system-x86_64", "-M", "q35", "-m", "512M", "-accel", "tcg", "-nodefaults", "-display", "none",
		"-serial", "stdio", "-no-reboot", "-kernel", g.Kernel, "-initrd", g.Initrd,
		"-append", "panic=-1 quiet "+g.Cmdline("mkdir -p /tmp; chmod +x /test", "/test -test.v -test.run "+t.Name(), "poweroff -f")).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("QEMU: %v\n%s", err, out)
	}
}

// The program is stopped while the storage hangs, and continues when it recovers.
func TestGuardOfFailingStorage(t *testing.T) {
	g := startGuarded(t, false)
	if err := os.Rename(g.dir, g.dir+".away"); err != nil {
		t.Fatal(err)
	}
	g.waitUntil("the program is stopped", func() bool { return Standing(g.state) != "" && !g.running() })
	if message := Standing(g.state); !strings.Contains(message, "cannot renew the lease") {
		t.Errorf("reported %q", message)
	}
	if err := os.Rename(g.dir+".away", g.dir); err != nil {
		t.Fatal(err)
	}
	g.waitUntil("the program continues", func() bool { return Standing(g.state) == "" && g.running() })
}

// The program is killed when another holder takes the lease, even if it is stopped.
func TestGuardOfTakenLease(t *testing.T) {
	g := startGuarded(t, false)
	other := Holder{ID: "other", Node: "there", Term: MinTerm}
	if _, err := Take(t.Context(), g.dir, other, "me", nil); err != nil {
		t.Fatal(err)
	}
	<-g.exited
	if !strings.Contains(g.message.String(), "other on there has taken the lease") {
		t.Errorf("messages: %q", g.message.String())
	}
	if g.running() {
		t.Error("the program keeps running")
	}
}

// Killing the guard kills the program.
func TestGuardKilled(t *testing.T) {
	g := startGuarded(t, false)
	if err := g.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	<-g.exited
	if g.running() {
		t.Error("the program outlived its guard")
	}
}

// A guard whose lease is handed over later renews it from then on.
func TestGuardHandover(t *testing.T) {
	g := startGuarded(t, true)
	if err := Come(t.Context(), g.state); err == nil {
		t.Error("Come succeeded although the lease was not taken")
	}
	if _, err := Take(t.Context(), g.dir, Holder{ID: "me", Node: "here", Term: MinTerm}, "", nil); err != nil {
		t.Fatal(err)
	}
	if err := Come(t.Context(), g.state); err != nil {
		t.Fatal(err)
	}
	if err := GiveBack(g.dir, "somebody"); err != nil {
		t.Fatal(err)
	}
	if _, err := Take(t.Context(), g.dir, Holder{ID: "other", Node: "there", Term: MinTerm}, "me", nil); err != nil {
		t.Fatal(err)
	}
	<-g.exited
}
