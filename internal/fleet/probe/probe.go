// Package probe holds the tests that a cluster check runs inside its tasks. They are part of berth-tool, so they need
// nothing from an image, and see a host exactly as a workload does. Each but serve prints one Result in JSON.
//
//	serve                  answer the network probe on $BERTH_PORT_PROBE, if that is set, until killed
//	cores CPUS             check that the task runs on exactly these CPUs
//	write DIR SEED         write a file, and measure synced writes
//	read DIR SEED          check that file
//	network ADDRESS        send full-size packets to a task that serves, and measure the throughput
//	nvidia [dcgm]          open the granted NVIDIA GPUs, and run nvidia-smi and DCGM's diagnostic where installed
//	open COUNT PATTERN...  open at least COUNT of these device files
//	vf                     check the link of the granted virtual function
//	granted KIND COUNT     check only the environment, which is all that a simulated device provides
package probe

// Verb is the command of berth-tool that runs a probe.
const Verb = "probe"

// PortName is the name of the port on which serve listens.
const PortName = "probe"

// Fault classifies a failure of the network probe.
type Fault string

// The faults.
const (
	// NoReply means that not even small packets return.
	NoReply Fault = "no-reply"
	// PacketSize means that only packets below the interface's MTU return.
	PacketSize Fault = "packet-size"
)

// Result is the outcome of a probe.
type Result struct {
	// Error says why the probe failed. It is empty after a success.
	Error string `json:"error,omitempty"`
	Fault Fault  `json:"fault,omitempty"`
	// Value is the median time of a synced write in seconds, or a throughput in bits per second.
	Value float64 `json:"value,omitempty"`
	// MTU is the largest IP packet that the route claims to carry, and Largest the largest that it does.
	MTU     int `json:"mtu,omitempty"`
	Largest int `json:"largest,omitempty"`
	// Diagnosed is set if DCGM's diagnostic ran.
	Diagnosed bool `json:"diagnosed,omitempty"`
}
