package inventory

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Attribute is a node property that constraints can refer to.
type Attribute struct{ Name, Meaning string }

// Attribute names. Those that end in a dot are prefixes.
const (
	AttrAgentIsolation = "agent.isolates_since"
	AttrAgentVersion   = "agent.version"
	AttrBIOSVersion    = "bios.version"
	AttrBMC            = "bmc"
	AttrCgroup         = "cgroup.version"
	AttrCgroupUsable   = "cgroup.controllers"
	AttrClockSkew      = "clock.skew"
	AttrCPUArch        = "cpu.arch"
	AttrCPUCores       = "cpu.cores"
	AttrCPUCount       = "cpu.count"
	AttrCPUFlag        = "cpu.flag."
	AttrCPUModel       = "cpu.model"
	AttrCPUSockets     = "cpu.sockets"
	AttrCPUVendor      = "cpu.vendor"
	AttrDiskTotal      = "disk.total"
	AttrDNSAddress     = "dns.address"
	AttrHugepages      = "hugepages."
	AttrIMEX           = "imex"
	AttrIOMMU          = "iommu"
	AttrKernelName     = "kernel.name"
	AttrKernelVersion  = "kernel.version"
	AttrMachineProduct = "machine.product"
	AttrMachineSerial  = "machine.serial"
	AttrMachineVendor  = "machine.vendor"
	AttrMemoryTotal    = "memory.total"
	AttrRegion         = "node.region"
	AttrNVLink         = "node.nvlink"
	AttrSpine          = "node.spine"
	AttrSwitch         = "node.switch"
	AttrNumaCells      = "numa.cells"
	AttrOSID           = "os.id"
	AttrOSName         = "os.name"
	AttrOSVersion      = "os.version"
	AttrSimulated      = "simulated"
	AttrVirtualization = "virtualization"
)

// Attributes lists the attributes that an agent reports, for the reference page. Drivers add
// "driver.<name>" and "driver.<name>.<key>".
var Attributes = []Attribute{
	{AttrAgentIsolation, "When an agent of feature level 5 or higher first ran on the node, in RFC 3339."},
	{AttrAgentVersion, "Version of the agent."},
	{AttrBIOSVersion, "Firmware version, from DMI."},
	{AttrBMC, `"true" if the host has an in-band IPMI interface to its BMC.`},
	{AttrCgroup, `"1", "2", or "hybrid" (controllers are on version 1).`},
	{AttrCgroupUsable, "Usable cgroup controllers, separated by commas."},
	{AttrClockSkew, "How far the servers' clock is ahead of the node's. Set only if they differ by more than 5 s."},
	{AttrCPUArch, "Architecture, as a GOARCH name: amd64, arm64."},
	{AttrCPUCores, "Physical cores that are online."},
	{AttrCPUCount, "Threads (logical CPUs) that are online."},
	{AttrCPUFlag, `"true" for each commonly required feature that the CPU has, such as cpu.flag.avx512f.`},
	{AttrCPUModel, "CPU model name."},
	{AttrCPUSockets, "Sockets with an online CPU."},
	{AttrCPUVendor, "CPU vendor ID."},
	{AttrDiskTotal, "Disk space for allocations, in MiB."},
	{AttrDNSAddress, "Address and port of the agent's DNS responder."},
	{AttrHugepages, "Number of hugepages of a size: hugepages.2048k, hugepages.1048576k."},
	{AttrIMEX, `"true" if GPU tasks get the NVIDIA IMEX channel that the servers assign.`},
	{AttrIOMMU, `"true" if the IOMMU is enabled, so that devices can be passed through to VMs.`},
	{AttrKernelName, "Name of the kernel: linux."},
	{AttrKernelVersion, "Release of the kernel."},
	{AttrMachineProduct, "Product name of the host, from DMI."},
	{AttrMachineSerial, "Serial number of the host, from DMI."},
	{AttrMachineVendor, "Vendor of the host, from DMI."},
	{AttrMemoryTotal, "Memory of all cells, in MiB."},
	{AttrRegion, "Region that the agent is configured for."},
	{AttrNVLink, "Multi-node NVLink domain of the GPUs: NVML's cluster UUID and clique ID."},
	{AttrSpine, "InfiniBand switch above the leaf switch."},
	{AttrSwitch, "Leaf switch, from InfiniBand or LLDP."},
	{AttrNumaCells, "Number of cells (NUMA nodes)."},
	{AttrOSID, "Identifier of the operating system: debian, fedora."},
	{AttrOSName, "Human-readable name of the operating system."},
	{AttrOSVersion, "Version of the operating system."},
	{AttrSimulated, "Name of the profile on a node with simulated hardware."},
	{AttrVirtualization, `Hypervisor that the node runs on (kvm, vmware, ...), or "none".`},
}

// flags are the CPU features that become attributes. The hundreds of other features are omitted to
// keep the node record small.
var flags = map[string]bool{
	"aes": true, "avx": true, "avx2": true, "avx512f": true, "avx512bw": true, "avx512vl": true, "avx512_vnni": true,
	"avx512_bf16": true, "amx_tile": true, "amx_int8": true, "amx_bf16": true, "bmi2": true, "fma": true, "sha_ni": true,
	"sse4_2": true, "pdpe1gb": true, "rdrand": true, "vmx": true, "svm": true, "sev": true, "sev_snp": true, "tdx_guest": true,
	"asimd": true, "sve": true, "sve2": true, "bf16": true, "i8mm": true, "crc32": true, "atomics": true, "sha2": true, "vsx": true, "altivec": true,
}

// attributes collects non-empty values.
type attributes map[string]string

func (a attributes) setText(name, value string) {
	if value = strings.TrimSpace(value); value != "" {
		a[name] = value
	}
}

func (a attributes) setNumber(name string, n uint64) { a[name] = strconv.FormatUint(n, 10) }

func (a attributes) setBool(name string, value bool) {
	if value {
		a[name] = "true"
	}
}

func (a attributes) addSystem(t tree) {
	a[AttrKernelName] = "linux"
	a.setText(AttrKernelVersion, t.text("proc/sys/kernel/osrelease"))
	release := t.text("etc/os-release")
	if release == "" {
		release = t.text("usr/lib/os-release")
	}
	fields := map[string]string{}
	for line := range strings.Lines(release) {
		key, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if ok && !strings.HasPrefix(key, "#") {
			if unquoted, err := strconv.Unquote(value); err == nil {
				value = unquoted
			}
			fields[key] = strings.Trim(value, "'")
		}
	}
	a.setText(AttrOSID, fields["ID"])
	a.setText(AttrOSName, fields["PRETTY_NAME"])
	a.setText(AttrOSVersion, fields["VERSION_ID"])
}

func (a attributes) addCPU(t tree, c *cpus) {
	a.setNumber(AttrCPUCount, uint64(c.online.Count()))
	a.setNumber(AttrCPUCores, uint64(len(c.cores(c.online))))
	a.setNumber(AttrCPUSockets, uint64(len(c.sockets())))
	info := firstCPU(t.text("proc/cpuinfo"))
	for _, key := range []string{"model name", "cpu model", "Processor", "cpu", "uarch"} {
		if info[key] != "" {
			a.setText(AttrCPUModel, strings.Join(strings.Fields(info[key]), " "))
			break
		}
	}
	if part := info["CPU part"]; a[AttrCPUModel] == "" && part != "" {
		a.setText(AttrCPUModel, "arm "+info["CPU implementer"]+" "+part)
	}
	for _, key := range []string{"vendor_id", "CPU implementer", "mvendorid"} {
		if info[key] != "" {
			a.setText(AttrCPUVendor, info[key])
			break
		}
	}
	guest := false
	for _, f := range append(strings.Fields(info["flags"]), strings.Fields(info["Features"])...) {
		a.setBool(AttrCPUFlag+f, flags[f])
		guest = guest || f == "hypervisor"
	}
	a[AttrVirtualization] = virtualization(t, guest)
}

// firstCPU returns the first CPU's entries and the global entries of /proc/cpuinfo.
func firstCPU(cpuinfo string) map[string]string {
	info := map[string]string{}
	for line := range strings.Lines(cpuinfo) {
		key, value, ok := strings.Cut(line, ":")
		key = strings.TrimSpace(key)
		if _, duplicate := info[key]; ok && !duplicate {
			info[key] = strings.TrimSpace(value)
		}
	}
	return info
}

// virtualization returns the hypervisor that the node runs on.
func virtualization(t tree, guest bool) string {
	vendor := strings.ToLower(t.text("sys/class/dmi/id/sys_vendor") + " " + t.text("sys/class/dmi/id/product_name") + " " + t.text("sys/class/dmi/id/bios_vendor"))
	for _, hypervisor := range []struct{ substring, name string }{
		{"vmware", "vmware"}, {"virtualbox", "virtualbox"}, {"innotek", "virtualbox"}, {"microsoft corporation virtual", "hyperv"},
		{"kvm", "kvm"}, {"qemu", "kvm"}, {"amazon ec2", "kvm"}, {"google compute", "kvm"}, {"openstack", "kvm"}, {"xen", "xen"}, {"firecracker", "kvm"},
	} {
		if strings.Contains(vendor, hypervisor.substring) && (guest || hypervisor.name != "kvm" || !strings.Contains(vendor, "metal")) {
			return hypervisor.name
		}
	}
	if kind := t.text("sys/hypervisor/type"); kind != "" {
		return kind
	}
	if guest {
		return "unknown"
	}
	return "none"
}

func (a attributes) addFirmware(t tree) {
	dmi := "sys/class/dmi/id/"
	a.setText(AttrMachineVendor, t.text(dmi+"sys_vendor"))
	a.setText(AttrMachineProduct, t.text(dmi+"product_name"))
	a.setText(AttrMachineSerial, t.text(dmi+"product_serial"))
	a.setText(AttrBIOSVersion, t.text(dmi+"bios_version"))
	if a[AttrMachineProduct] == "" {
		a.setText(AttrMachineProduct, t.text("proc/device-tree/model"))
	}
	a.setBool(AttrBMC, len(t.names("sys/class/ipmi")) > 0 || t.exists("dev/ipmi0"))
	a.setBool(AttrIOMMU, len(t.names("sys/kernel/iommu_groups")) > 0)
}

func (a attributes) addCgroups(t tree) {
	if t.exists("sys/fs/cgroup/cgroup.controllers") {
		a[AttrCgroup] = "2"
		a.setText(AttrCgroupUsable, strings.Join(strings.Fields(t.text("sys/fs/cgroup/cgroup.controllers")), ","))
		return
	}
	var v1 []string
	unified := false
	for line := range strings.Lines(t.text("proc/mounts")) {
		f := strings.Fields(line)
		if len(f) < 4 {
			continue
		}
		unified = unified || f[2] == "cgroup2"
		if f[2] == "cgroup" {
			for _, opt := range strings.Split(f[3], ",") {
				if cgroupV1Controllers[opt] {
					v1 = append(v1, opt)
				}
			}
		}
	}
	switch {
	case len(v1) > 0 && unified:
		a[AttrCgroup] = "hybrid"
	case len(v1) > 0:
		a[AttrCgroup] = "1"
	case unified:
		a[AttrCgroup] = "2"
	}
	slices.Sort(v1)
	a.setText(AttrCgroupUsable, strings.Join(slices.Compact(v1), ","))
}

// cgroupV1Controllers distinguishes cgroup v1 controllers from other mount options.
var cgroupV1Controllers = map[string]bool{
	"blkio": true, "cpu": true, "cpuacct": true, "cpuset": true, "devices": true, "freezer": true, "hugetlb": true,
	"memory": true, "net_cls": true, "net_prio": true, "perf_event": true, "pids": true, "rdma": true, "misc": true,
}

func (a attributes) addHardware(hw *berthv1.Hardware) {
	a.setNumber(AttrNumaCells, uint64(len(hw.GetCells())))
	var memory uint64
	pages := map[uint64]uint64{}
	for _, c := range hw.GetCells() {
		memory += c.GetMemoryMib()
		for _, h := range c.GetHugepages() {
			pages[h.GetSizeKib()] += h.GetCount()
		}
	}
	a.setNumber(AttrMemoryTotal, memory)
	for _, size := range slices.Sorted(maps.Keys(pages)) {
		a.setNumber(AttrHugepages+strconv.FormatUint(size, 10)+"k", pages[size])
	}
}
