package machine

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func lineFor(m *Machine, l Launch, version string) string {
	host := &Host{Guests: map[string]Guest{"amd64": {Binary: m.Binary, Version: version}}}
	return strings.Join(m.LineFor(l, host), " ")
}

func TestLineForUser(t *testing.T) {
	m, err := Build(*plain())
	if err != nil {
		t.Fatal(err)
	}
	if line := lineFor(m, Launch{}, "7.2.22"); strings.Replace(line, ",mem-merge=off", "", 1) != strings.Join(m.Line(), " ") {
		t.Errorf("the line for root is %s", line)
	}
	m.Args = append(m.Args, "-runas", "nobody") // as an earlier release stored it
	const before, after = " -runas 7:8", " -run-with user=7:8"
	for version, want := range map[string]string{"7.2.22": before, "9.0.4": before, "9.1.0": after, "10.0.2": after} {
		line := lineFor(m, Launch{UID: 7, GID: 8}, version)
		if !strings.HasSuffix(line, want) || strings.Contains(line, "nobody") || strings.Contains(line, denyUserChange) {
			t.Errorf("QEMU %s gets %s", version, line)
		}
	}
}

func TestIOThreadFollowsTheVersion(t *testing.T) {
	in := plain()
	in.Hardware.Version = berthv1.NewestHardware
	in.Disks = []Disk{
		{Config: &berthv1.QemuDisk{Name: "a"}, Path: "/a", Format: "raw"},
		{Config: &berthv1.QemuDisk{Name: "b", Bus: "scsi"}, Path: "/b", Format: "raw"},
	}
	m, err := Build(*in)
	if err != nil {
		t.Fatal(err)
	}
	for version, want := range map[string]int{"7.2.22": 0, "8.2.2": 0, "9.0.0": 1} {
		host := &Host{Guests: map[string]Guest{"amd64": {Binary: m.Binary, Version: version}}}
		if got := strings.Count(lineFor(m, Launch{}, version), `"iothread":"io0"`); got != want || m.HasUnsafeIOThreads(host) != (want == 0) {
			t.Errorf("QEMU %s: %d devices have the I/O thread", version, got)
		}
	}
}

func TestNoVMStartsMergeable(t *testing.T) {
	m, err := Build(*plain())
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // a launch must not change the stored machine
		if line := lineFor(m, Launch{}, "7.2.22"); strings.Count(line, "mem-merge=off") != 1 {
			t.Errorf("the line is %s", line)
		}
	}
}

func TestOvercommittedMemoryIsNotBound(t *testing.T) {
	for overcommitted, policy := range map[uint64]string{0: "bind", 64: "preferred"} {
		in := plain()
		in.Cells, in.Grant.OvercommittedMib = []*berthv1.Cell{{Id: 0}, {Id: 1}}, overcommitted
		m, err := Build(*in)
		if err != nil {
			t.Fatal(err)
		}
		if line := strings.Join(m.Line(), " "); !strings.Contains(line, `"policy":"`+policy+`"`) || m.MemoryMiB != in.Resources.GetMemoryMib() {
			t.Errorf("with %d MiB overcommitted, the line is %s", overcommitted, line)
		}
	}
}
