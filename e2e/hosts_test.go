package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSRIOVGuest runs the agent in a guest with two NUMA nodes, an IOMMU, cgroup v2 and an igb
// adapter in each node. The guest reads iproute2 and QEMU from the host's /usr.
func TestSRIOVGuest(t *testing.T) {
	suite.Full(t)
	if unable() != "" || runtime.GOARCH != "amd64" {
		t.Skip("needs root on amd64")
	}
	if out, err := exec.Command("../hack/qemu-igb", "-version").CombinedOutput(); err != nil {
		t.Skipf("no QEMU with igb: %v: %s", err, out)
	}
	g := guest.For(t, "amd64").WithFullKernel(t, "igb", "igbvf", "vfio_iommu_type1", "vfio_pci", "virtio_pci", "9pnet_virtio", "9p")
	runHost(t, g, bin, "sriov.sh", `../hack/qemu-igb
		-M q35,kernel-irqchip=split -cpu Westmere -smp 4,sockets=2 -m 3G -device intel-iommu,intremap=on,caching-mode=on
		-object memory-backend-ram,id=m0,size=1536M -numa node,cpus=0-1,memdev=m0
		-object memory-backend-ram,id=m1,size=1536M -numa node,cpus=2-3,memdev=m1
		-device pxb-pcie,id=px0,bus_nr=32,bus=pcie.0,numa_node=0 -device pcie-root-port,id=rp0,bus=px0,chassis=1
		-device pxb-pcie,id=px1,bus_nr=64,bus=pcie.0,numa_node=1 -device pcie-root-port,id=rp1,bus=px1,chassis=2
		-netdev user,id=n0,restrict=on,ipv6=off -device igb,bus=rp0,netdev=n0
		-netdev user,id=n1,restrict=on,ipv6=off -device igb,bus=rp1,netdev=n1
		-fsdev local,id=usr,path=/usr,security_model=none,readonly=on -device virtio-9p-pci,bus=pcie.0,fsdev=usr,mount_tag=usr`)
}

func TestARM64Guest(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("qemu-system-aarch64"); err != nil {
		t.Skip("qemu-system-aarch64 is not installed")
	}
	g, programs := guest.For(t, "arm64"), t.TempDir()
	t.Setenv("GOARCH", "arm64")
	if err := buildPrograms(programs, "berth", "berthd"); err != nil {
		t.Fatal(err)
	}
	runHost(t, g, programs, "arm64.sh", "qemu-system-aarch64 -M virt -cpu cortex-a57 -smp 2 -m 1G -device virtio-rng-pci")
}

// TestStandbyGuest pages a standby instance out in a guest with swap, and logs how much of its
// memory stays resident.
func TestStandbyGuest(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("qemu-system-x86_64"); err != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs qemu-system-x86_64 on amd64")
	}
	for _, cgroups := range []string{"v2", "v1"} {
		t.Run(cgroups, func(t *testing.T) {
			t.Parallel()
			swap := filepath.Join(t.TempDir(), "swap")
			if err := errors.Join(os.WriteFile(swap, nil, 0o600), os.Truncate(swap, 256<<20)); err != nil {
				t.Fatal(err)
			}
			runHost(t, guest.For(t, "amd64"), bin, "swap.sh", "qemu-system-x86_64 -M q35 -cpu Westmere -smp 2 -m 1G "+
				"-drive if=none,id=swap,format=raw,cache=unsafe,file="+swap+" -device virtio-blk-pci,drive=swap,serial="+cgroups)
		})
	}
}

// tscOption returns the kernel option that states the rate of an emulated x86 guest's TSC, which is the host's.
// A guest that calibrates it on a busy host can run its clock many times too fast.
func tscOption(t *testing.T) string {
	cpuinfo, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(cpuinfo)) {
		var bogomips float64 // twice the rate in MHz; unlike "cpu MHz", it ignores frequency scaling
		if _, err := fmt.Sscanf(line, "bogomips : %f", &bogomips); err == nil {
			return fmt.Sprintf("tsc_early_khz=%.0f", bogomips*500)
		}
	}
	return "" // not an x86 host
}

// runHost boots a guest that runs a script from testdata/hosts. programs is the directory of berth and berthd.
func runHost(t *testing.T, g *guest.Guest, programs, script, qemu string) {
	g = g.WithFiles(t, map[string]string{
		"bin/berth": filepath.Join(programs, "berth"), "bin/berthd": filepath.Join(programs, "berthd"),
		"host.sh": "testdata/hosts/host.sh", "test.sh": "testdata/hosts/" + script,
	})
	// The timer options keep the guest running if calibration fails on a busy host.
	// pivot_root, which the exec driver needs, does not work on the initramfs mount itself.
	cmdline := tscOption(t) + " intel_iommu=on nohz=off highres=off panic=-1 " + g.Cmdline("mount -o rbind / /mnt", "cd /mnt", "mount -o move . /", "exec chroot . sh /host.sh")
	args := append(strings.Fields(qemu), "-accel", "tcg", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot",
		"-kernel", g.Kernel, "-initrd", g.Initrd, "-append", cmdline)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	var console strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = io.MultiWriter(&console, t.Output()), os.Stderr
	if err := cmd.Run(); err != nil || !strings.Contains(console.String(), "HOST TEST PASSED") {
		t.Fatalf("the guest's script failed (QEMU: %v)", err)
	}
}
