// Package machine builds QEMU's command line for a VM. It is pure: it uses no I/O, clock or
// randomness, so the same input always produces the same virtual hardware.
//
// Options that accept JSON (-object, -device, -blockdev, -netdev) are written as JSON, in the form
// that QMP uses for hotplug, so no name or path can inject an option. The arguments list every
// backing chain in full, and QEMU never follows a backing file in an image's header.
//
// The VM starts paused (-S). The caller pins its threads according to Machine.VCPUs,
// Machine.Emulator and Machine.IOThreads, and then resumes it. After a guest shutdown, panic or
// watchdog expiry, QEMU stays alive and paused with the reason as its status, so that the caller
// can apply the configured action.
package machine

// Files in QEMU's working directory, which is the task's state directory. The names are relative
// because a Unix socket address is limited to 108 bytes.
const (
	// QMPSocket is the driver's monitor. A QMP socket serves one client at a time.
	QMPSocket = "qmp.sock"
	// SpareQMPSocket is a second monitor for operators.
	SpareQMPSocket = "qmp-spare.sock"
	ConsoleSocket  = "console.sock"
	// ConsoleLog receives all console output, whether or not a client is attached.
	ConsoleLog = "console.log"
	// AgentSocket connects to qemu-guest-agent in the guest.
	AgentSocket = "qga.sock"
	VNCSocket   = "vnc.sock"
	// ReadyLog receives cloud-init's report (cloudinit.ReadyPort) if ready = "phone-home".
	ReadyLog = "ready.log"
	// TPMSocket is swtpm's control channel; swtpm runs before QEMU starts.
	TPMSocket = "swtpm.sock"
)

// FirmwareVars is the block node of UEFI's variables.
const FirmwareVars = "firmware-vars"

// SerialID and AgentID are the ids of the chardevs behind ConsoleSocket and AgentSocket.
const (
	SerialID = "console"
	AgentID  = "qga"
)

// Machine is the definition of a VM, from which QEMU's command line is derived.
type Machine struct {
	// Binary is the program's name: "qemu-system-x86_64".
	Binary string
	// Args are the arguments that cannot change while the VM runs, without the program name. Line
	// returns all arguments.
	Args []string
	// Parts are the devices that can be added, removed or changed while the VM runs.
	Parts []Part
	// Type is the versioned machine type ("pc-q35-7.2"). It must be preserved for the guest to see
	// the same hardware under another QEMU version.
	Type string
	// Accel is "kvm" or "tcg".
	Accel string
	// MemoryMiB is the guest's memory. Nodes divides it by guest NUMA node.
	MemoryMiB uint64
	Nodes     []MemoryNode
	// BalloonMiB is the memory that the balloon leaves to the guest; 0 means all. Balloon reports
	// whether the VM has a balloon device.
	BalloonMiB uint64
	Balloon    bool
	// VCPUs are the present vCPUs, initially in the order of query-cpus-fast. SpareCPUs can be
	// hotplugged.
	VCPUs     []VCPU
	SpareCPUs []Part
	// Emulator is the host CPU list for QEMU's main thread and all threads not listed elsewhere.
	// Empty means all of the task's CPUs.
	Emulator string
	// IOThreads are the IDs of the I/O threads (query-iothreads), which run on the Emulator CPUs.
	IOThreads []string
	// Passthrough lists the PCI functions to bind to vfio-pci before QEMU starts: the granted ones
	// and their companion functions.
	Passthrough []string
	// MountTags is as in Input.
	MountTags []string `json:",omitempty"`
	// VFMACs are the MAC addresses of the NICs in mode "vf", by PCI address.
	VFMACs map[string]string `json:",omitempty"`
	// SparePorts are the PCIe ports that are free for hotplug.
	SparePorts []SparePort
}

// VCPU is a vCPU and the affinity of its thread.
type VCPU struct {
	// Index is QEMU's "cpu-index". Node is the guest NUMA node.
	Index, Node int
	// CPUs is the thread's host CPU list: one CPU if it is pinned, or empty for all of the task's
	// CPUs.
	CPUs string
}

// SparePort is a free PCIe port.
type SparePort struct {
	ID string
	// Node is the port's guest NUMA node, or -1.
	Node int
}

// NodeOf returns the top block node of the disk with the given ID. It is a throttle node, which
// every disk has so that its limits can change while the VM runs.
func NodeOf(disk string) string { return "limit-" + disk }

// DiskID returns the device ID of the named disk, which is also the name of its format node. Above
// that node is "limit-..." (NodeOf), and below it is "file-...".
func DiskID(name string) string { return "disk-" + name }

// CdromID returns the ID of a CD-ROM drive and of its medium's block node.
func CdromID(name string) string { return "cd-" + name }

// NicID returns the ID of an interface and of its netdev.
func NicID(name string) string { return "nic-" + name }
