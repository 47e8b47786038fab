// Package gpuwire defines the messages between the agent and berth-device-nvidia: one JSON Response
// per Request on an inherited socket. The two programs ship together, and the protocol is private.
// It avoids protobuf so that the cgo build stays small.
package gpuwire

// SocketFD is the helper's file descriptor for the socket. NVML may write to standard output.
const SocketFD = 3

// Request asks for the state of all GPUs, after an optional change.
type Request struct {
	// Partition is the UUID of a GPU whose MIG instances are replaced by Profiles.
	Partition string
	Profiles  []string
}

// Response is the state of all GPUs.
type Response struct {
	// Absent is true if the host has no NVML library or no loaded driver.
	Absent bool
	// InitError is set if NVML is unusable. PartitionError is set if the requested change failed.
	InitError, PartitionError string
	Warnings                  []string
	DriverVersion             string
	// LibraryDir is the directory that NVML was loaded from.
	LibraryDir string
	GPUs       []GPU
}

// GPU is one physical GPU.
type GPU struct {
	UUID, Name, Address, ComputeCapability string
	Minor                                  int
	MemoryMiB                              uint64
	// Links counts active NVLinks by the PCI address of the peer GPU. SwitchLinks go to NVSwitches.
	Links       map[string]uint32
	SwitchLinks uint32

	MIG       bool
	Instances []Instance

	// Fault describes a hardware failure. Xids occurred since the previous Response.
	Fault string
	Xids  []int
	// UncorrectedECC counts errors since the last reset.
	UncorrectedECC uint64

	// These are nil if the GPU does not measure them.
	Utilization, Temperature, PowerMilliwatts *uint32
	MemoryUsedMiB                             *uint64
}

// Instance is one MIG device.
type Instance struct {
	UUID, Profile                string
	GPUInstance, ComputeInstance int
	MemoryMiB                    uint64
	MemoryUsedMiB                *uint64
}
