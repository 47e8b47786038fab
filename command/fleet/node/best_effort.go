package node

import (
	"strings"

	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// printBestEffort prints a node's offer to best-effort work, and the part that the allocations hold.
func (a *app) printBestEffort(n *berthv1.Node, allocs []*berthv1.Alloc) {
	offer := n.GetBestEffort()
	if offer == nil {
		return
	}
	var milli, memory uint64
	for _, alloc := range allocs {
		if grant := alloc.GetAssignment().GetBestEffort(); alloc.HoldsGrant() {
			milli, memory = milli+uint64(grant.GetCpuMilli()), memory+grant.GetMemoryMib()
		}
	}
	a.Printf("best effort: %s of %s CPUs and %s of %s granted", ui.Milli(milli), ui.Milli(uint64(offer.GetCpuMilli())), ui.MiB(memory), ui.MiB(offer.GetMemoryMib()))
	if limits := offer.GetResctrl(); len(limits) > 0 {
		a.Printf("; resctrl limits %s", ui.OneLine(strings.Join(limits, " and ")))
	}
	if why := offer.GetThrottled(); why != "" {
		a.Printf("; %s: %s", a.Paint(ui.Warn, "throttled"), ui.OneLine(why))
	}
	a.Printf("\n")
}
