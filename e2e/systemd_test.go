package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
)

// needDebian returns the minimal guest and the disk of the Debian 13 host.
func needDebian(t *testing.T) (*guest.Guest, string) {
	t.Helper()
	suite.Release(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("needs amd64")
	}
	g := qemutest.Need(t)
	return g, g.SystemdRoot(t)
}

// TestSystemdHost installs, upgrades and reboots two Debian 13 guests as the manual describes. The
// steps and assertions are in testdata/systemd/steps.sh.
func TestSystemdHost(t *testing.T) {
	g, disk := needDebian(t)
	dist := os.Getenv("BERTH_DIST")
	if !isFile(filepath.Join(dist, "SHA256SUMS")) || released() == "" {
		t.Skip("needs the packages of make dist in BERTH_DIST, and BERTH_RELEASED_BINARY")
	}
	lab := filepath.Join(root, "systemd")
	www := filepath.Join(lab, "www")
	// The nested guest takes longer to shut down than the 5 s that a process gets.
	vm, err := g.ProgramDisk(guest.Program{AwaitButton: true, Delay: 8 * time.Second, Output: 3})
	if err := errors.Join(err, os.MkdirAll(www, 0o755), os.Symlink(vm, www+"/vm.img"), os.Symlink(dist, www+"/dist"),
		os.Symlink(filepath.Dir(disk)+"/debs", www+"/debs"),
		testimage.Command([]string{"-o", www + "/busybox.tar", "-busybox", "sh"}, t.Output())); err != nil {
		t.Fatal(err)
	}
	runTool(t, "testdata/systemd/release.sh", filepath.Join(released(), "../.."), www+"/release.deb")

	t.Log("The guests' consoles and the output of each step are in", lab)
	cmd := exec.CommandContext(t.Context(), "unshare", "--net", "--pid", "--mount-proc", "--kill-child", "testdata/systemd/run.sh")
	cmd.Env = append(os.Environ(), "LAB="+lab, "SYSTEMD_ROOT="+disk, "PATH="+bin+":"+os.Getenv("PATH"))
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}

// engineTests lists the tests that exercise each engine.
var engineTests = map[string]string{
	"ovn":        "TestCloudDemo",
	"ovn-faults": "TestCloudFaults/restarts",
	"haproxy":    "TestBalancerDemo",
	"containerd": "TestNetnsScripts/bridge",
	"qemu":       "TestScripts/vm_move",
	"qemu-disks": "TestScripts/vm_volumes",
	"restic":     "TestScripts/backup_target",
	"ceph":       "TestStorageFaults",
	"ceph-s3":    "TestStorageBuckets",
	"ceph-hosts": "TestStorageOnHosts/growth",
	"ceph-site":  "TestStorageSecondSite",
	"gobgp":      "TestSites/bgp",
	"strongswan": "TestSites/vpn",
	"tayga":      "TestSites/nat64",
}

// TestHostsEngines runs other tests of this package with Debian 13's programs, on this host's kernel.
func TestHostsEngines(t *testing.T) {
	g, disk := needDebian(t)
	// The first disk downloads the boot loaders, and the tests have no network.
	if err := g.Disk(t.Context(), filepath.Join(t.TempDir(), "disk")); err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for engine, test := range engineTests {
		t.Run(engine, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "unshare", "--net", "--mount", "testdata/systemd/engines.sh", filepath.Dir(disk)+"/root",
				self, "-test.v", "-test.run=^"+strings.ReplaceAll(test, "/", "$/^")+"$")
			cmd.Env = append(os.Environ(), "BERTH_BINARY="+filepath.Join(bin, "berth"), "BERTH_TEST_ROUNDS=1")
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "--- PASS: "+test+" ") {
				t.Fatalf("%s did not pass (%v):\n| %s", test, err, strings.ReplaceAll(string(out), "\n", "\n| "))
			}
		})
	}
}

func runTool(t *testing.T, program string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", program, err, out)
	}
}
