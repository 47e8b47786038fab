// Package gpuwire defines the messages between the agent and berth-device-nvidia: one JSON Response
// per Request on an inherited socket. The two programs ship together, and the protocol is private.
// It avoids protobuf so that the cgo build stays small.
package gpuwire

// SocketFD is the helper's file descriptor for the socket. Standard output is not used, because
// NVML may write to it.
const SocketFD = 3

// Request asks for the state of all GPUs, after an optional change.
type Request struct {
	// Partition is the UUID of a GPU whose MIG instances are replaced by Profiles.
	Partition string
	Profiles  []string
	// Processes lists the PCI addresses of the GPUs whose processes are wanted.
	Processes []string
}

// Response is the state of all GPUs.
type Response struct {
	// Absent is true if the host has no NVML library or no loaded driver.
	Absent bool
	// InitError is set if NVML is unusable.
	InitError string
	// PartitionError is set if the requested change failed.
	PartitionError string
	Warnings       []string
	DriverVersion  string
	// LibraryDir is the directory that NVML was loaded from.
	LibraryDir string
	GPUs       []GPU
}

// FabricNotReady is GPU.Fabric until Fabric Manager has configured the GPU.
const FabricNotReady = "waiting for Fabric Manager; check nvidia-fabricmanager.service"

// GPU is one physical GPU.
type GPU struct {
	UUID, Name, Address, ComputeCapability string
	Minor                                  int
	MemoryMiB                              uint64
	// Links counts active NVLinks by the PCI address of the peer GPU.
	Links map[string]uint32
	// SwitchLinks counts active NVLinks to NVSwitches.
	SwitchLinks uint32
	// LinksDown counts inactive NVLinks.
	LinksDown uint32
	// Fabric is why the GPU has not joined its NVLink fabric, or empty. CUDA fails to initialize
	// until it has.
	Fabric string
	// Clique names the GPUs of several hosts that reach each other over NVLink, as CLUSTER_UUID.CLIQUE_ID. It is empty
	// if the GPU's fabric ends at its host.
	Clique string

	MIG       bool
	Instances []Instance

	// Fault describes a hardware failure.
	Fault string
	// Xids lists the Xid errors since the previous Response.
	Xids []int
	// UncorrectedECC counts errors since the last reset.
	UncorrectedECC uint64

	// The following measurements are nil if the GPU does not support them.
	Utilization, Temperature, PowerMilliwatts *uint32
	MemoryUsedMiB                             *uint64

	// Processes is set on request. It omits the processes whose memory is unknown.
	Processes []Process
}

// Process is a process that holds GPU memory.
type Process struct {
	PID       int
	MemoryMiB uint64
	// MPS is set for a client of an MPS server.
	MPS bool
}

// Instance is one MIG device.
type Instance struct {
	UUID, Profile                string
	GPUInstance, ComputeInstance int
	MemoryMiB                    uint64
	MemoryUsedMiB                *uint64
}
