package qemu_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
)

// measureDisk makes a guest write and read 128 MiB ten times, and print its uptime after each. The guest
// then powers off, so an interrupted benchmark leaves no QEMU running.
const measureDisk = `for i in 0 1 2 3 4 5 6 7 8 9; do dd if=/dev/zero of=/dev/vda bs=1M count=128 oflag=direct 2>/dev/null && ` +
	`dd if=/dev/vda of=/dev/null bs=1M iflag=direct 2>/dev/null && echo at $(cut -d' ' -f1 /proc/uptime) s; done; echo measured; poweroff -f`

var uptime = regexp.MustCompile(`at ([0-9.]+) s`)

// throughputs returns the MiB/s of each round in the output of measureDisk.
func throughputs(b *testing.B, console string) (all []float64) {
	previous := 0.0
	for _, m := range uptime.FindAllStringSubmatch(console, -1) {
		now, _ := strconv.ParseFloat(m[1], 64)
		if previous > 0 {
			all = append(all, 256/(now-previous))
		}
		previous = now
	}
	if len(all) != 9 {
		b.Fatalf("the guest did not complete its rounds:\n%s", console)
	}
	return all
}

// BenchmarkVolumeThroughput compares a guest's sequential I/O on a volume with that under a minimal
// QEMU that has the same file. It reports the medians of alternating runs.
func BenchmarkVolumeThroughput(b *testing.B) {
	f := setUp(b)
	v := f.fileVolume("data", 128)
	var ours, plain []float64
	for b.Loop() {
		for range 3 {
			task := f.task(qemutest.With(qemutest.Machine(f.g, measureDisk), drivertest.Config{"disk": []any{volumeDisk("data")}}))
			task.Volumes = []drivers.Volume{v}
			f.start(task)
			f.awaitConsole(task, "\nmeasured")
			ours = append(ours, throughputs(b, output(task))...)
			f.must(f.d.Remove(f.ctx(), task, nil))
			plain = append(plain, throughputs(b, f.plainDiskRun(v))...)
		}
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	b.ReportMetric(median(plain), "plain-MiB/s")
	b.ReportMetric(median(ours)/median(plain), "x-plain")
}

func (f *fixture) plainDiskRun(v drivers.Volume) string {
	log := filepath.Join(f.TempDir(), "console")
	cmd := exec.CommandContext(f.ctx(), "qemu-system-x86_64", "-M", "q35", "-accel", "tcg", "-cpu", "max", "-m", "96", "-nodefaults", "-display", "none", "-serial", "file:"+log,
		"-kernel", f.g.Kernel, "-initrd", f.g.Initrd, "-append", f.g.Cmdline(measureDisk),
		"-blockdev", `{"node-name":"d","cache":{"direct":true},`+v.Blockdev[1:], "-device", "virtio-blk-pci,drive=d")
	f.must(cmd.Run())
	console, err := os.ReadFile(log)
	f.must(err)
	return string(console)
}
