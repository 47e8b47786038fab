package alloc

import (
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// printStandby describes the standby state of an allocation, if it has one.
func printStandby(a *cli.App, alloc *berthv1.Alloc) {
	if !alloc.GetStandby() || alloc.Terminal() {
		return
	}
	grant := alloc.GetAssignment().GetStandby()
	if grant == nil {
		a.Printf("on standby with its full grant, which is reduced once the instance is ready and its drivers support standby\n")
		return
	}
	a.Printf("on standby with a reduced grant")
	if swap := grant.GetSwapMib(); swap > 0 {
		a.Printf(", and %s of swap", ui.MiB(swap))
	}
	if why := grant.GetMemoryKeptReason(); why != "" {
		a.Printf("; memory was not freed: %s", ui.OneLine(why))
	}
	a.Printf("\n")
}

// printResidency shows where the memory of a task on standby is.
func printResidency(a *cli.App, s *berthv1.TaskStandby) {
	switch {
	case s.GetError() != "":
		a.Printf("  memory was not freed: %s\n", ui.OneLine(s.GetError()))
	case s != nil:
		a.Printf("  memory %s resident, %s in swap\n", ui.MiB(bytesize.CeilMiB(s.GetResidentBytes())), ui.MiB(s.GetSwappedBytes()/bytesize.MiB))
	}
}
