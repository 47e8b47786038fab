package qemu_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// reportsHardware makes a guest repeatedly print its disks (serial number and 512-byte blocks),
// connected interfaces, CPUs and memory. It also brings new CPUs and memory online.
const reportsHardware = `while sleep 1; do
for f in /sys/devices/system/[cm]*/*/online; do echo 1 >$f; done 2>/dev/null;
echo now $(cd /sys/class/block; for d in vd* sd*; do [ ! -e $d ] || echo $(cat $d/serial $d/device/vpd_pg80 2>/dev/null | tr -cd a-z):$(cat $d/size); done)
$(cd /sys/class/net; for n in eth*; do ip link set $n up; echo $n=$(cat $n/carrier); done) cpus=$(nproc) mem=$(awk '/MemTotal/ {print int($2 / 1024)}' /proc/meminfo) end; done &`

type block = map[string]any

// update updates the task to a new config.
func (f *fixture) update(t *drivers.Task, c drivertest.Config, milli uint32, memory uint64) (*drivers.Task, error) {
	f.Helper()
	config, err := structpb.NewStruct(c)
	if err != nil {
		f.Fatal(err)
	}
	next := *t
	next.Config = config
	next.Resources = &berthv1.Resources{CpuMilli: milli, MemoryMib: memory}
	next.Grant = proto.CloneOf(t.Grant)
	next.Grant.Cells[0].CpuMilli, next.Grant.Cells[0].MemoryMib = milli, memory+256
	return &next, f.d.Update(f.ctx(), &next)
}

// The guest sees live updates, and QEMU is never restarted.
func TestLiveUpdate(t *testing.T) {
	suite.Full(t)
	if testing.Short() {
		t.Skip("takes half a minute; skipped with -short")
	}
	f := setUp(t)
	base := qemutest.With(qemutest.Machine(f.g, "seed", strings.ReplaceAll(reportsHardware, "\n", " ")), drivertest.Config{
		"cloud_init": block{"user_data": "#!/bin/sh\n# what cloud-init reads"}, "cdrom": block{"name": "cd"},
		"cpu": block{"max": 3}, "memory": block{"max": 512}, "balloon": true,
	})
	with := func(more drivertest.Config) drivertest.Config { return qemutest.With(base, more) }
	disk := func(name string, mib int, more ...any) block {
		d := block{"name": name, "size": mib}
		for i := 0; i < len(more); i += 2 {
			d[fmt.Sprint(more[i])] = more[i+1]
		}
		return d
	}
	task := f.task(with(drivertest.Config{"disk": []any{disk("a", 16), disk("b", 16)}}))
	h := f.start(task)
	f.awaitConsole(task, "# what cloud-init reads") // Debian's cloud kernel has no driver for SATA
	f.awaitHardware(task, "a:32768 b:32768 seed:", "eth0=1", "cpus=1")
	for _, name := range []string{"one", "two"} {
		medium, err := cloudinit.Build(cloudinit.Input{Datasource: "nocloud", InstanceID: name, Hostname: name})
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(task.Dirs.Task, name), medium, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		what   string
		config drivertest.Config
		milli  uint32
		memory uint64
		sees   []string
	}{
		{"add a disk, and grow and throttle another", drivertest.Config{"disk": []any{disk("a", 16), disk("b", 32, "iops", 500), disk("c", 8), disk("s", 8, "bus", "scsi")}},
			1000, 96, []string{"a:32768 b:65536 seed:", "c:16384 s:16384"}},
		{"disks go", drivertest.Config{"disk": []any{disk("b", 16), disk("c", 8)}}, 1000, 96, []string{"now b:65536 seed:", " c:16384 eth0"}},
		// One interface at a time: the guest numbers them in the order in which it probes them.
		{"add an interface, and set the first one's link down", drivertest.Config{
			"disk": []any{disk("b", 32), disk("c", 8)}, "nic": []any{block{"name": "default", "link": false}, block{"name": "more"}},
		}, 1000, 96, []string{"eth0=0 eth1=1"}},
		{"add an interface whose link is down", drivertest.Config{
			"disk": []any{disk("b", 32), disk("c", 8)}, "nic": []any{block{"name": "default", "link": false}, block{"name": "more"}, block{"name": "down", "link": false}},
			"cdrom": block{"name": "cd", "image": "./one"},
		}, 1000, 96, []string{"eth0=0 eth1=1 eth2=0"}},
		// The guest's kernel uses about 54 MiB.
		{"more CPUs and memory", drivertest.Config{
			"disk": []any{disk("b", 32), disk("c", 8)}, "cdrom": block{"name": "cd", "image": "./two"},
		}, 2500, 224, []string{"eth0=1 cpus=3 mem=17"}},
		{"less memory", drivertest.Config{"disk": []any{disk("b", 32), disk("c", 8)}}, 1000, 160, []string{"mem=10"}},
	} {
		next, err := f.update(task, with(step.config), step.milli, step.memory)
		if err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		f.awaitHardware(task, step.sees...)
		if got, want := f.medium(task), step.config["cdrom"]; (got == "") != (want == nil) {
			t.Errorf("%s: the drive holds %q", step.what, got)
		}
		f.restartAgent()
		if err := f.d.Recover(f.ctx(), next, h); err != nil {
			t.Fatalf("%s: Recover: %v", step.what, err)
		}
		if err := f.d.Update(f.ctx(), next); err != nil {
			t.Errorf("%s, repeated: %v", step.what, err)
		}
		task = next
	}
	f.checkCrashDuringHotplug(task, h, "disk-c")
	if n := countQEMUs(task); n != 1 {
		t.Errorf("%d QEMU processes are running", n)
	}
	// The updated hardware survives a suspend.
	for _, action := range []drivers.Action{drivers.ActionSuspend, drivers.ActionResume} {
		if err := f.d.Control(f.ctx(), task.ID, action); err != nil {
			t.Fatalf("%s: %v", action, err)
		}
	}
	before := len(output(task))
	f.waitUntil("the guest to continue", func() bool { return strings.Contains(output(task)[before:], "c:16384 eth0=1 cpus=3 mem=10") })
	f.checkFailedUpdate(task, with)
}

// The rehearsal of an import relies on a link that stays down.
func TestLinkStaysDownAfterResume(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	const pings = `ip addr add 10.0.2.15/24 dev eth0; ip link set eth0 up; ` +
		`while sleep 1; do ping -c1 -W1 10.0.2.2 >/dev/null 2>&1; echo ping=$?; done &`
	g := f.g.WithFullKernel(t, "e1000e")
	base := qemutest.With(qemutest.Machine(g, pings), drivertest.Config{"kernel": "./kernel", "initrd": "./initrd"})
	withLink := func(up bool) drivertest.Config {
		return qemutest.With(base, drivertest.Config{"nic": block{"name": "default", "model": "e1000e", "link": up}})
	}
	task := f.task(withLink(false))
	task.Resources.MemoryMib, task.Grant.Cells[0].MemoryMib = 256, 512
	for name, source := range map[string]string{"kernel": g.Kernel, "initrd": g.Initrd} {
		data, err := os.ReadFile(source)
		if err == nil {
			err = os.WriteFile(filepath.Join(task.Dirs.Task, name), data, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	f.start(task)
	f.awaitConsole(task, "ping=1")
	f.act(task, drivers.ActionSuspend)
	f.act(task, drivers.ActionResume)
	before := len(output(task))
	f.waitUntil("five more pings", func() bool { return strings.Count(output(task)[before:], "ping=") > 5 })
	if strings.Contains(output(task), "ping=0") {
		t.Fatal("the guest reached its gateway although the link is down")
	}
	if _, err := f.update(task, withLink(true), 1000, 256); err != nil {
		t.Fatal(err)
	}
	f.awaitConsole(task, "ping=0")
}

// checkFailedUpdate checks that a failed change neither stops the VM nor blocks its new limits.
func (f *fixture) checkFailedUpdate(t *drivers.Task, with func(drivertest.Config) drivertest.Config) {
	f.Helper()
	for what, more := range map[string]drivertest.Config{
		"./none.img": {"disk": []any{block{"name": "c", "size": 8}, block{"name": "d", "size": 8, "image": "./none.img"}}},
		"./none.iso": {"cdrom": block{"name": "cd", "image": "./none.iso"}},
		"br-none":    {"nic": []any{block{"name": "default"}, block{"name": "more"}, block{"name": "x", "mode": "bridge", "bridge": "br-none"}}},
	} {
		_, err := f.update(t, with(more), 1000, 224)
		if !problem.Is(err, problem.Conflict) || !strings.Contains(err.Error(), what) {
			f.Errorf("with missing %s: %v", what, err)
		}
		f.awaitHardware(t, "mem=17")
		if _, err := f.update(t, t.Config.AsMap(), 1000, 160); err != nil {
			f.Errorf("without %s again: %v", what, err)
		}
		f.awaitHardware(t, "mem=10")
	}
}

// checkCrashDuringHotplug checks that the driver finds a device that a crashed agent had hotplugged
// but not recorded.
func (f *fixture) checkCrashDuringHotplug(t *drivers.Task, h *drivers.Handle, id string) {
	f.Helper()
	f.d.Close()
	rewrite(f, recordOf(t), func(record map[string]any) {
		m := record["machine"].(block)
		m["Parts"] = slices.DeleteFunc(m["Parts"].([]any), func(p any) bool {
			if p.(block)["id"] == id {
				record["plugging"] = p
			}
			return p.(block)["id"] == id
		})
		if record["plugging"] == nil {
			f.Fatal("no ", id)
		}
	})
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), t, h); err != nil {
		f.Fatal(err)
	}
	if err := f.d.Update(f.ctx(), t); err != nil {
		f.Errorf("Update after an agent crash while hotplugging %s: %v", id, err)
	}
	if text, err := os.ReadFile(recordOf(t)); err != nil || strings.Contains(string(text), "plugging") || !strings.Contains(string(text), `"id":"`+id+`"`) {
		f.Errorf("the record lacks %s: %v", id, err)
	}
}

// medium queries the drive's medium.
func (f *fixture) medium(t *drivers.Task) string {
	f.Helper()
	mon, err := qmp.Dial(f.ctx(), t.Dirs.State, machine.SpareQMPSocket)
	if err != nil {
		f.Fatal(err)
	}
	defer mon.Close()
	var drives []struct {
		QDev     string
		Inserted struct{ File string }
	}
	if err := mon.Run(f.ctx(), "query-block", nil, &drives); err != nil {
		f.Fatal(err)
	}
	for _, d := range drives {
		if d.QDev == machine.CdromID("cd") {
			return d.Inserted.File
		}
	}
	f.Fatalf("drive not found: %v", drives)
	return ""
}

// awaitHardware waits until the guest reports all of the given hardware.
func (f *fixture) awaitHardware(t *drivers.Task, text ...string) {
	f.Helper()
	defer func() {
		if f.Failed() {
			f.Logf("reported %q", output(t)[max(0, len(output(t))-600):])
		}
	}()
	f.waitUntil(fmt.Sprintf("%q in the guest's output", text), func() bool {
		out := output(t)
		out = out[:max(0, strings.LastIndex(out, " end"))]
		last := strings.Join(strings.Fields(out[max(0, strings.LastIndex(out, "now ")):]), " ")
		for _, w := range text {
			if !strings.Contains(last, w) {
				return false
			}
		}
		return true
	})
}
