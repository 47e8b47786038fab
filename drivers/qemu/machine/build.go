package machine

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Build builds a VM's definition. If the config cannot be satisfied, it returns an Invalid error
// that names the field.
func Build(in Input) (*Machine, error) {
	if err := check(&in); err != nil {
		return nil, err
	}
	choice, err := Choose(in.Config, &in.Host, in.Kernel != "")
	if err != nil {
		return nil, err
	}
	if t := in.Hardware.Type; t != "" && t != choice.Type {
		if err := in.Host.CheckType(t); err != nil {
			return nil, err
		}
		choice.Type = t
	}
	if in.Config.GetCpu().GetNested() && choice.Accel == berthv1.AccelKVM && in.Host.CPU != nil && !in.Host.CPU.CanNest() {
		return nil, invalid("cpu.nested", "the node's KVM does not offer nested virtualization").WithRemedy("load kvm_intel or kvm_amd with nested=1")
	}
	b := &builder{in: &in, choice: choice}
	if b.board, err = boardOf(choice.Kind, choice.Arch); err != nil {
		return nil, err
	}
	c, err := planCPUs(&in, &b.board)
	if err != nil {
		return nil, err
	}
	devices, err := planPassthrough(&in, c, &b.board)
	if err != nil {
		return nil, err
	}
	if err := b.write(c, devices); err != nil {
		return nil, err
	}
	return &b.out, b.err
}

// write emits all arguments. QEMU creates the devices in this order.
func (b *builder) write(c *cpus, devices []passthroughDevice) error {
	pageKiB, err := planMemory(b.in, c.nodes)
	if err != nil {
		return err
	}
	b.base(c)
	b.platformDevices()
	if err := b.memory(c, pageKiB); err != nil {
		return err
	}
	if err := b.bootOptions(c); err != nil {
		return err
	}
	b.boot = bootOrder(b.in)
	b.iothreads()
	used := func(node int) bool {
		return slices.ContainsFunc(devices, func(d passthroughDevice) bool { return d.node == node })
	}
	steps := []func() error{
		func() error { return b.hostBridges(c, used) },
		b.display, b.channels, b.panicAndWatchdog, b.extras,
		b.disks, b.cdroms,
		func() error { return b.nics(c) },
		func() error { return b.passthrough(devices) },
		b.spares,
		b.mounts, // last, so that a new mount changes the address of no other device
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// switches lists the QEMU options that take no value.
var switches = []string{"no-user-config", "nodefaults", "no-shutdown", "S"}

// base emits the options that every VM has.
func (b *builder) base(c *cpus) {
	b.out.Binary = b.in.Host.Guests[b.choice.Arch].Binary
	b.out.Type, b.out.Accel = b.choice.Type, b.choice.Accel
	b.flag("name", "guest="+b.in.Name, "debug-threads=on")
	b.flag("uuid", b.in.UUID)
	for _, name := range switches {
		b.flag(name)
	}
	b.flag("msg", "timestamp=on")
	b.flag("boot", "strict=on")
	b.flag("sandbox", "on", "obsolete=deny", denyUserChange, "spawn=deny", "resourcecontrol=deny")
	b.flag("machine", b.machineOptions(c)...)
	if b.choice.Accel == "tcg" {
		b.flag("accel", "tcg", fmt.Sprintf("tb-size=%d", b.in.Config.TranslationMiB()))
	} else {
		b.flag("accel", b.choice.Accel)
	}
	c.model = cpuModel(b.in.Config.GetCpu().GetModel(), b.choice, b.in.Host.AMD && c.threads > 1) + b.nesting() + b.portability() + b.enlightenments()
	b.raw("cpu", c.model)
	b.flag("smp", fmt.Sprintf("cpus=%d", c.count), fmt.Sprintf("maxcpus=%d", c.max),
		fmt.Sprintf("sockets=%d", c.sockets), fmt.Sprintf("cores=%d", c.cores), fmt.Sprintf("threads=%d", c.threads))
	if b.board.kind == "q35" || b.board.kind == "pc" {
		b.flag("rtc", b.clockBase(), "driftfix=slew")
	} else {
		b.flag("rtc", b.clockBase())
	}
	if !b.board.microvm() {
		b.flag("smbios", "type=1", "manufacturer=Berth", "product=Virtual machine", "serial="+b.in.UUID)
	}
}

func (b *builder) machineOptions(c *cpus) []string {
	items := []string{b.choice.Type, "dump-guest-core=off"}
	if len(c.nodes) == 1 {
		items = append(items, "memory-backend="+memoryID(0))
	}
	if b.board.arch == "arm64" {
		gic := "3"
		if b.choice.Accel == "kvm" {
			gic = "host"
		}
		items = append(items, "gic-version="+gic)
	}
	if b.modernPC() && b.windows() {
		items = append(items, "hpet=off") // Windows would use it heavily, and every access exits to QEMU
	}
	if b.choice.Firmware == "secure-boot" {
		items = append(items, "smm=on")
	}
	if b.choice.UEFI() {
		items = append(items, "pflash0=firmware-code", "pflash1="+FirmwareVars)
	}
	return items
}

// cpuModel returns the configured model, or by default one with all available features.
func cpuModel(requested string, c Choice, needTopoext bool) string {
	switch {
	case requested != "":
		return requested
	case c.Accel == "kvm" && needTopoext:
		return "host,topoext=on"
	case c.Accel == "kvm":
		return "host"
	case c.Arch == "arm64":
		return "max,pauth-impdef=on" // architected pointer authentication is slow to emulate
	}
	return "max"
}

// bootOptions emits the firmware or kernel, and records the thread placement.
func (b *builder) bootOptions(c *cpus) error {
	switch b.choice.Firmware {
	case "uefi", "secure-boot":
		if b.in.Firmware.Code == "" || b.in.Firmware.Vars == "" {
			return invalid("firmware", "the firmware files for %q are missing", b.choice.Firmware)
		}
		b.firmware()
	case "none":
		if b.choice.Arch == "amd64" && !b.in.Host.Guests["amd64"].NoQboot { // SeaBIOS also starts a kernel, more slowly
			b.raw("bios", "qboot.rom") // minimal firmware that only starts the kernel
		}
	}
	if b.in.Kernel == "" && (b.in.Initrd != "" || b.in.Config.GetCmdline() != "") {
		return invalid("kernel", "an initrd or a command line requires a kernel")
	}
	if b.in.Kernel != "" {
		b.raw("kernel", b.in.Kernel)
		if b.in.Initrd != "" {
			b.raw("initrd", b.in.Initrd)
		}
		if b.in.Config.GetCmdline() != "" {
			b.raw("append", b.in.Config.GetCmdline())
		}
	}
	var first string
	for i, n := range c.nodes {
		for _, pin := range n.pins {
			if first == "" {
				first = pin
			}
			b.out.VCPUs = append(b.out.VCPUs, VCPU{Index: len(b.out.VCPUs), Node: i, CPUs: pin})
		}
	}
	b.spareCPUs(c)
	b.out.Emulator = b.emulator(first)
	return nil
}

// spareCPUs records the vCPUs that can be hotplugged.
func (b *builder) spareCPUs(c *cpus) {
	model, _, _ := strings.Cut(c.model, ",")
	nodes := c.coreNodes()
	for i := c.count; i < c.max; i++ {
		socket, core := i/(c.cores*c.threads), i/c.threads%c.cores
		b.begin(fmt.Sprintf("%s%d", cpuPrefix, i))
		b.part.Node = nodes[socket][core]
		b.device(props{
			{"driver", model + "-x86_64-cpu"}, {"id", b.part.ID},
			{"socket-id", socket}, {"core-id", core}, {"thread-id", i % c.threads},
		})
		b.out.SpareCPUs = append(b.out.SpareCPUs, *b.part)
		b.part = nil
	}
}

func (b *builder) firmware() {
	for _, f := range []struct {
		node, path string
		readOnly   bool
	}{{"firmware-code", b.in.Firmware.Code, true}, {FirmwareVars, b.in.Firmware.Vars, false}} {
		p := props{{"node-name", f.node}, {"driver", b.in.Firmware.Format}, {"read-only", f.readOnly}, {"file", props{
			{"driver", "file"}, {"filename", f.path}, {"read-only", f.readOnly},
		}}}
		b.blockdev(p.withIf(b.in.Firmware.Format == "qcow2", "backing", nil))
	}
	if b.choice.Firmware == "secure-boot" {
		// Only the firmware, in system management mode, may write the variables.
		b.flag("global", "driver=cfi.pflash01", "property=secure", "value=on")
		b.flag("global", "driver=ICH9-LPC", "property=disable_s3", "value=1")
	}
}

// emulator returns the CPUs for QEMU's own threads: the shared CPUs, unless the config places them
// on the VM's exclusive cores.
func (b *builder) emulator(firstPin string) string {
	exclusive := slices.ContainsFunc(b.in.Grant.GetCells(), func(g *berthv1.CellGrant) bool { return g.GetCpus() != "" })
	switch {
	case !exclusive:
		return ""
	case b.in.Config.GetEmulatorCores() == "granted":
		return firstPin
	}
	return b.in.SharedCPUs
}
