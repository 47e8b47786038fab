package scheduler

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vmFleet returns a fleet whose one node, n1, is an amd64 host of VMs.
func vmFleet(t *testing.T, host *berthv1.VMHost) (*Fleet, *berthv1.Node) {
	n := &berthv1.Node{
		Id: "n1", Name: "n1", Arch: "amd64", Status: berthv1.Node_ready,
		Attributes: map[string]string{"driver.qemu.guests": "amd64,arm64", "storage.nfs": "true"},
		Hardware:   &berthv1.Hardware{DiskMib: 1000, Cells: []*berthv1.Cell{{Cores: []string{"0", "1"}, MemoryMib: 4096}}},
		Drivers:    []*berthv1.DriverInfo{{Name: "qemu", Healthy: true, VmHost: host, Attributes: map[string]string{"guests": "amd64,arm64"}}},
	}
	f := NewFleet()
	if _, err := f.UpsertNode(n); err != nil {
		t.Fatal(err)
	}
	return f, n
}

func vmGroup(t *testing.T, config map[string]any) *Group {
	block, err := structpb.NewStruct(config)
	if err != nil {
		t.Fatal(err)
	}
	spec := &berthv1.Group{Name: "g", Tasks: []*berthv1.Task{{Name: "vm", Driver: "qemu", Config: block}}}
	g, err := Compile(&berthv1.Job{Namespace: "default", Name: "vm", Groups: []*berthv1.Group{spec}}, spec)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// refusal returns why an instance of a group cannot be placed and the remedies, or "".
func refusal(f *Fleet, g *Group) string {
	_, unplaced := Place(f, []*Ask{{Group: g, Count: 1}})
	if len(unplaced) == 0 {
		return ""
	}
	x := unplaced[0].Explanation
	return x.GetFailed()[0].GetDetail() + "; " + strings.Join(x.GetRemedies(), "; ")
}

func ranWith(node string, h *berthv1.VMHardware) *berthv1.Alloc {
	return &berthv1.Alloc{NodeId: node, Tasks: []*berthv1.TaskState{{Task: "vm", StartTime: timestamppb.Now(), Hardware: h}}}
}

func TestHostWithoutKVM(t *testing.T) {
	broken := &berthv1.VMHost{KvmProblem: "no module"}
	const refused = "emulation is not allowed: no module; repair KVM on n1"
	for name, c := range map[string]struct {
		host     *berthv1.VMHost
		config   map[string]any
		previous *berthv1.Alloc
		want     string
	}{
		"KVM works":            {host: &berthv1.VMHost{}},
		"an earlier agent":     {},
		"allowed":              {host: &berthv1.VMHost{KvmProblem: "no module", EmulationAllowed: true}},
		"new VM":               {host: broken, want: refused},
		"own architecture":     {host: broken, config: map[string]any{"arch": "amd64", "accel": "tcg"}, want: refused},
		"another architecture": {host: broken, config: map[string]any{"arch": "arm64", "accel": "tcg"}},
		"already emulated":     {host: broken, previous: ranWith("n1", &berthv1.VMHardware{Accel: "tcg"})},
		"before the upgrade":   {host: broken, previous: ranWith("n1", nil)},
		"last ran with KVM":    {host: broken, previous: ranWith("n1", &berthv1.VMHardware{Accel: "kvm"}), want: refused},
		"emulated elsewhere":   {host: broken, previous: ranWith("n2", &berthv1.VMHardware{Accel: "tcg"}), want: refused},
	} {
		f, n := vmFleet(t, c.host)
		g := vmGroup(t, c.config)
		if !f.Allows(g, "n1") {
			t.Errorf("%s: a running VM may not stay", name)
		}
		if c.previous.GetNodeId() != "n1" {
			n = &berthv1.Node{Id: "n2", Drivers: n.GetDrivers()}
		}
		if got := refusal(f, g.Succeeding(PredecessorOf(c.previous, n, false))); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestVMKeepsItsHardware(t *testing.T) {
	previous := ranWith("n2", &berthv1.VMHardware{Version: 2, MachineType: "pc-q35-9.2"})
	for name, c := range map[string]struct {
		config map[string]any
		level  uint32
		live   bool
		want   string
	}{
		"new disks":        {},
		"same disks":       {config: map[string]any{"image": "debian", "storage": "nfs"}, want: "lacks the VM's machine type pc-q35-9.2"},
		"live":             {live: true, want: "lacks the VM's machine type pc-q35-9.2"},
		"explicit version": {config: map[string]any{"image": "debian", "storage": "nfs", "machine_version": "7.2"}},
		"unknown version":  {config: map[string]any{"machine_version": "8.0"}, want: "lacks the VM's machine type pc-q35-8.0"},
		"earlier agent":    {config: map[string]any{"image": "debian", "storage": "nfs"}, level: 4, want: "agent must be upgraded"},
	} {
		f, n := vmFleet(t, &berthv1.VMHost{MachineTypes: []string{"pc-q35-7.2"}})
		n = proto.CloneOf(n)
		n.FeatureLevel = c.level
		if _, err := f.UpsertNode(n); err != nil {
			t.Fatal(err)
		}
		if got := refusal(f, vmGroup(t, c.config).Succeeding(PredecessorOf(previous, nil, c.live))); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestMigrationNeedsACompatibleCPU(t *testing.T) {
	cpu := func(vendor string, bits uint32, features ...string) *berthv1.VMCPU {
		return &berthv1.VMCPU{Vendor: vendor, AddressBits: bits, Features: features}
	}
	previous := ranWith("n2", &berthv1.VMHardware{Accel: "kvm", Cpu: cpu("Intel", 46, "aes", "avx2")})
	for want, host := range map[string]*berthv1.VMHost{
		"": {Cpu: cpu("Intel", 52, "aes", "amx-tile", "avx2")},
		"lacks CPU features that the guest has: avx2": {Cpu: cpu("Intel", 46, "aes")},
		"has a CPU from AMD":                          {Cpu: cpu("AMD", 46, "aes", "avx2")},
		"has 39 physical address bits":                {Cpu: cpu("Intel", 39, "aes", "avx2")},
		"has no KVM":                                  {KvmProblem: "off", EmulationAllowed: true},
	} {
		f, _ := vmFleet(t, host)
		g := vmGroup(t, nil)
		if got := refusal(f, g.Succeeding(PredecessorOf(previous, nil, true))); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
		if got := refusal(f, g.Succeeding(PredecessorOf(previous, nil, false))); got != "" {
			t.Errorf("a restart on a host that %s: %s", want, got)
		}
	}
	f, _ := vmFleet(t, &berthv1.VMHost{Cpu: cpu("Intel", 46, "aes")})
	if got := refusal(f, vmGroup(t, map[string]any{"cpu": map[string]any{"nested": true}})); !strings.Contains(got, "does not offer nested") {
		t.Errorf("a nesting VM: %q", got)
	}
}

func TestHostThatNeedsRoot(t *testing.T) {
	f, _ := vmFleet(t, &berthv1.VMHost{UserProblem: "no IDs"})
	if got := refusal(f, vmGroup(t, nil)); !strings.Contains(got, "no IDs; ask the operator of n1") {
		t.Errorf("got %q", got)
	}
	host := &berthv1.Node{
		Drivers:  []*berthv1.DriverInfo{{VmHost: &berthv1.VMHost{MountProblem: "no bindfs", PassthroughProblem: "no locked memory"}}},
		Hardware: &berthv1.Hardware{Devices: []*berthv1.Device{{Kind: "gpu"}}},
	}
	for want, task := range map[string]*berthv1.Task{
		"":                 {},
		"no bindfs":        {VolumeMounts: []*berthv1.VolumeMount{{}}},
		"no locked memory": {Resources: &berthv1.Resources{Devices: []*berthv1.DeviceAsk{{Kind: "gpu"}}}},
	} {
		if got := userFailure(host, task); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestVMNeedsItsCPUModel(t *testing.T) {
	f, n := vmFleet(t, &berthv1.VMHost{})
	n = proto.CloneOf(n)
	n.Attributes["driver.qemu.cpu_models"] = "EPYC,max"
	if _, err := f.UpsertNode(n); err != nil {
		t.Fatal(err)
	}
	for model, refused := range map[string]bool{"": false, "EPYC,-rdrand": false, "${meta.cpu}": false, "EPYC-v4": true, "host": true} {
		got := refusal(f, vmGroup(t, map[string]any{"cpu": map[string]any{"model": model}}))
		if strings.Contains(got, "lacks the VM's CPU model") != refused {
			t.Errorf("model %q: got %q", model, got)
		}
	}
}
