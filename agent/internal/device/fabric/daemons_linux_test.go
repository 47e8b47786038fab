package fabric

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// libraryOf returns the path of a library that was installed or unpacked together with a program.
func libraryOf(t *testing.T, program, library string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	found, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "../lib/*", library))
	if err != nil || len(found) == 0 {
		t.Skipf("%s is missing; make fabric provides it", program)
	}
	return found[0]
}

// start runs a daemon until the returned function is called, or the test ends.
func start(t *testing.T, program string, args ...string) (stop func()) {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // lldpd forks
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
	t.Cleanup(stop)
	return stop
}

// probeUntil probes until the attributes are as wanted.
func probeUntil(t *testing.T, p *Prober, want string) {
	t.Helper()
	if !delay.PollEvery(t.Context(), 200*time.Millisecond, time.Minute, func() bool { p.probe(t.Context()); return attributesOf(p) == want }) {
		t.Fatalf("got %s, want %s", attributesOf(p), want)
	}
}

func TestIBSim(t *testing.T) {
	suite.Full(t)
	simulator := libraryOf(t, "ibsim", "umad2sim/libumad2sim.so")
	if !netnstest.Enter(t) {
		return
	}
	start(t, "ibsim", "-s", "-n", "testdata/fat-tree.net")
	t.Chdir(t.TempDir()) // the library writes a sysfs tree for each process
	t.Setenv("LD_PRELOAD", simulator)
	for host, want := range map[string]string{
		"n1": recordedPlace,
		"n2": recordedPlace,
		"n3": "[node.spine:ib-0000000000200003 node.switch:ib-0000000000200001]",
		"n4": "[node.spine:ib-0000000000200005 node.switch:ib-0000000000200002]",
	} {
		t.Setenv("SIM_HOST", host)
		p := newProber(host+".json", nil)
		p.run = without("lldpctl")
		probeUntil(t, p, want)
	}
}

// without returns a runner for a host that lacks a program.
func without(missing string) runner {
	return func(ctx context.Context, program string, args ...string) (string, error) {
		if program == missing {
			return "", exec.ErrNotFound
		}
		return runProgram(ctx, program, args...)
	}
}

func TestLLDPD(t *testing.T) {
	suite.Full(t)
	library := libraryOf(t, "lldpd", "liblldpctl.so.*")
	if !netnstest.Enter(t, "LD_LIBRARY_PATH="+filepath.Dir(library)) {
		return
	}
	// lldpd needs its user, which unpacking does not create. The mounts are private to the test.
	netnstest.Shell(t, `cp /etc/passwd /etc/group /run
		echo _lldpd:x:64999:64999::/run/lldpd:/bin/false >>/run/passwd; echo _lldpd:x:64999: >>/run/group
		mount --bind /run/passwd /etc/passwd; mount --bind /run/group /etc/group`)
	lldpcli, err := exec.LookPath("lldpcli")
	if err != nil {
		t.Fatal(err)
	}
	connect := func(nic, name string) {
		netnstest.Shell(t, strings.NewReplacer("NIC", nic, "NAME", name).Replace(
			`ip netns add NAME; ip link add NIC up type veth peer name swp1 netns NAME; ip -n NAME link set swp1 up`))
		config := "/run/" + name + ".conf"
		if err := os.WriteFile(config, fmt.Appendf(nil, "configure system hostname %s\nconfigure lldp tx-interval 1\n", name), 0o644); err != nil {
			t.Fatal(err)
		}
		start(t, "ip", "netns", "exec", name, "lldpd", "-d", "-L", lldpcli, "-O", config, "-u", "/run/"+name+".socket")
	}
	connect("eth0", "mgmt1")
	connect("eth1", "leaf1")
	stop := start(t, "lldpd", "-d", "-L", lldpcli, "-O", os.DevNull)
	p := newProber(filepath.Join(t.TempDir(), "place.json"), twoNICs)
	p.run = without("ibstat")
	probeUntil(t, p, "[node.switch:leaf1]")

	netnstest.Shell(t, "ip link delete eth1")
	connect("eth1", "leaf2")
	probeUntil(t, p, "[node.switch:leaf2]")

	stop()
	p.probe(t.Context())
	if got := attributesOf(p); got != "[node.switch:leaf2]" {
		t.Errorf("without lldpd, the attributes are %s", got)
	}
}
