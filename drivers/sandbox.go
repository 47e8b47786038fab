package drivers

import (
	"net/netip"
	"time"
)

// Capabilities that select how the agent sets up a task's network. They have no interface.
const (
	// CapNetwork means that the driver honours Task.Network. The agent refuses to start tasks
	// of other drivers in a group that has its own network namespace.
	CapNetwork Capability = "network"
	// CapRootFS means that tasks have their own root filesystem, so the agent adds
	// /etc/resolv.conf, /etc/hosts and /etc/hostname to Task.Mounts even in host network mode. For
	// such a driver, Task.KillSignal is empty unless the job sets it.
	CapRootFS Capability = "rootfs"
)

// CapMounts means that the driver honours Task.Mounts. CapRootFS implies it. If a driver has
// neither, the agent refuses to start its tasks that mount a volume.
const CapMounts Capability = "mounts"

// CapExecUser means that the driver honours ExecRequest.User.
const CapExecUser Capability = "exec-user"

// OwnedFile is a file that the agent has written for a task. Only the driver can look up its
// owner, because names may come from an image.
type OwnedFile struct {
	// Dir is one of the task's directories on the host. Name is relative to it.
	Dir  string `json:"dir"`
	Name string `json:"name"`
	// Owner is "user" or "user:group"; empty for the user that the task runs as.
	Owner string `json:"owner,omitempty"`
}

// Network is the network that the agent has set up for a task's allocation. The zero value is
// the host's network.
type Network struct {
	// Namespace is the path of the network namespace to join; empty for the host's.
	Namespace string `json:"namespace,omitempty"`
	// Hostname is set in the task's private UTS namespace; empty keeps the host's name.
	Hostname string `json:"hostname,omitempty"`
	// Addresses are the allocation's own addresses, IPv4 first.
	Addresses []netip.Prefix `json:"addresses,omitempty"`
	// PortsMapped reports whether the agent forwards Task.Ports to Addresses.
	PortsMapped bool `json:"ports_mapped,omitempty"`
	// Bridge replaces Namespace for a VM. The driver attaches a tap whose alias is Task.ID to
	// this host bridge, and the agent gives the guest its address by DHCP.
	Bridge string `json:"bridge,omitempty"`
	// Taps are a VM's ports on tenant networks.
	Taps []Tap `json:"taps,omitempty"`
}

// UserNamespaceSize is the number of user IDs, and of group IDs, in a UserNamespace.
const UserNamespaceSize = 65536

// UserNamespace is the user namespace that the agent has created for a task's allocation.
type UserNamespace struct {
	Path string `json:"path"`
	// HostID is the host's user ID and group ID for ID 0 of the namespace.
	HostID uint32 `json:"host_id"`
}

// Tap is a tap device that the agent has connected to a tenant network. It is a multi-queue device
// if and only if its nic block sets more than one queue.
type Tap struct {
	Network string `json:"network"`
	// Name is the device's name on the host.
	Name string `json:"name"`
	MAC  string `json:"mac"`
	MTU  uint32 `json:"mtu"`
	// NoOffloads is set if the datapath cannot compute checksums or segment packets.
	NoOffloads bool `json:"no_offloads,omitempty"`
	// Addresses (in CIDR notation), Routers and DNSServers are the guest's settings.
	Addresses  []string `json:"addresses,omitempty"`
	Routers    []string `json:"routers,omitempty"`
	DNSServers []string `json:"dns_servers,omitempty"`
}

// Volume is a disk in a storage pool that the agent has opened for a VM.
type Volume struct {
	// Name is the label of the group's volume block.
	Name string `json:"name"`
	// ID identifies one copy of the volume's data. It changes when the volume moves to another pool.
	ID string `json:"id,omitempty"`
	// Blockdev is a JSON object with the QEMU block options, without node-name, that open the
	// guest's view of the disk. It may nest a format on a protocol.
	Blockdev string `json:"blockdev"`
	// Secrets maps the IDs of the secret objects that Blockdev refers to, to files with their values.
	Secrets map[string]string `json:"secrets,omitempty"`
	SizeMiB uint64            `json:"size_mib"`
	// Shared is set if other nodes reach the same data, so that a live migration need not copy it.
	Shared   bool `json:"shared,omitempty"`
	ReadOnly bool `json:"read_only,omitempty"`
	// Thick is set if all space is allocated, and must stay so.
	Thick bool `json:"thick,omitempty"`
	// Blank is set if no VM has used the volume. Prepare then writes the disk's image to it.
	Blank bool `json:"blank,omitempty"`
	// RewindTimeMs is when the volume last got earlier content outside an operation of its VM, in Unix
	// milliseconds, or 0.
	RewindTimeMs int64 `json:"rewind_time_ms,omitempty"`
	// IOPS and BandwidthMiB are limits per second. 0: unlimited.
	IOPS         uint64 `json:"iops,omitempty"`
	BandwidthMiB uint64 `json:"bandwidth_mib,omitempty"`
}

// Mount is a recursive bind mount of a host file or directory into a task.
type Mount struct {
	// Source is an absolute path on the host. Destination is an absolute path in the task.
	Source      string `json:"source"`
	Destination string `json:"destination"`
	ReadOnly    bool   `json:"read_only,omitempty"`
	// Propagation is "rprivate" (also when empty), "rslave" or "rshared".
	Propagation string `json:"propagation,omitempty"`
	// Populate copies the image's files at Destination into Source if that is an empty directory.
	Populate bool `json:"populate,omitempty"`
	// Shared marks a shared volume, which is the only mount that a driver with CapVolumes gives its VM. The
	// plugin protocol does not carry it.
	Shared bool `json:"shared,omitempty"`
}

// DeviceNode is a device file that a task may use.
type DeviceNode struct {
	// HostPath is the device file on the host. Path is where the task sees it.
	HostPath string `json:"host_path"`
	Path     string `json:"path"`
	// Type is "c" for a character device or "b" for a block device.
	Type  string `json:"type"`
	Major int64  `json:"major"`
	Minor int64  `json:"minor"`
	// Permissions is the device cgroup access: a subset of "rwm".
	Permissions string `json:"permissions"`
}

// OCIHook is a hook of the OCI runtime specification that a device needs. Drivers without an OCI
// runtime ignore it.
type OCIHook struct {
	// Stage is the hook's name in the specification, such as "createContainer".
	Stage   string        `json:"stage"`
	Path    string        `json:"path"`
	Args    []string      `json:"args,omitempty"`
	Env     []string      `json:"env,omitempty"`
	Timeout time.Duration `json:"timeout,omitempty"`
}
