package fit

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// policy is a topology policy: how aligned resources are distributed over cells.
type policy uint8

// The topology policies.
const (
	Anywhere   policy = iota // one cell if possible, otherwise any cells
	bestEffort               // as few cells as the free capacity allows
	Restricted               // no more cells than would be needed on an empty node
	SingleCell               // one cell
)

var policies = map[string]policy{
	"": Anywhere, "none": Anywhere, "best-effort": bestEffort, "prefer": bestEffort,
	"restricted": Restricted, "require": SingleCell, "single": SingleCell, "single-numa-node": SingleCell,
}

// Alignment is a set of resources that a policy applies to.
type Alignment uint8

const (
	alignCPU Alignment = 1 << iota
	alignMemory
	alignHugepages
	alignGPU
	alignNIC
)

var aligns = map[string]Alignment{
	"cpu": alignCPU, "memory": alignMemory, "hugepages": alignHugepages, "gpu": alignGPU, "nic": alignNIC,
}

func compileTopology(t *berthv1.TopologyPolicy) (policy, Alignment, error) {
	p, ok := policies[t.GetPolicy()]
	if !ok {
		return 0, 0, invalid("topology.policy", "unknown policy %q", t.GetPolicy())
	}
	if len(t.GetAlign()) == 0 {
		return p, alignCPU | alignMemory, nil
	}
	var a Alignment
	for _, name := range t.GetAlign() {
		bit, ok := aligns[name]
		if !ok {
			return 0, 0, invalid("topology.align", "unknown resource %q", name)
		}
		a |= bit
	}
	return p, a, nil
}

// AlignmentOf returns the bit for a kind of device, or 0 if the kind is never aligned.
func AlignmentOf(kind string) Alignment {
	switch kind {
	case "gpu", "mig":
		return alignGPU
	case "vf", "nic":
		return alignNIC
	}
	return 0
}

// IsGPU reports whether a kind of device is a GPU or a slice of one.
func IsGPU(kind string) bool { return AlignmentOf(kind) == alignGPU }
