package topology

import "fmt"

// The values of Shortfall.Resource. For a device that is in use, Resource is the device's kind
// instead.
const (
	CPU       = "cpu"       // millicores
	Cores     = "cores"     // exclusive threads or cores
	Memory    = "memory"    // MiB
	HugePages = "hugepages" // pages
	Port      = "port"
	Volume    = "volume"
	Disk      = "disk" // MiB
	Swap      = "swap" // MiB
	CellGone  = "cell"
	DeviceID  = "device"
	Node      = "node" // the node as a whole
)

// NodeWide is the Cell of a Shortfall that is not specific to a cell.
const NodeWide = -1

// Shortfall is the error of Usage.Add. It names the first resource that is missing.
type Shortfall struct {
	Resource string
	// Cell is the kernel's ID of the cell, or NodeWide.
	Cell int
	// What identifies the CPU, port, device or page size.
	What string
	// Wanted and Free are in the resource's unit.
	Wanted, Free uint64
}

// Error returns a message such as "cell 1: memory: 4096 wanted, 512 free".
func (s *Shortfall) Error() string {
	where := "node"
	if s.Cell != NodeWide {
		where = fmt.Sprintf("cell %d", s.Cell)
	}
	what := s.Resource
	if s.What != "" {
		what += " " + s.What
	}
	if s.Wanted == 0 && s.Free == 0 {
		return fmt.Sprintf("%s: %s is not available", where, what)
	}
	return fmt.Sprintf("%s: %s: %d wanted, %d free", where, what, s.Wanted, s.Free)
}
