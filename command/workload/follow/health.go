package follow

import (
	"fmt"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FormatReady returns the ready and desired counts. It returns "" if the job runs no instances of its own.
func FormatReady(h *berthv1.JobHealth) string {
	if n := h.GetStopped(); n > 0 {
		return fmt.Sprintf("%s +%d stopped", FormatReadyCount(h.GetReady(), h.GetDesired(), h.GetStandby()), n)
	}
	if h.GetDesired()+h.GetDesiredStandby() == 0 {
		return ""
	}
	return FormatReadyCount(h.GetReady(), h.GetDesired(), h.GetStandby())
}

// FormatReadyCount returns a text such as "2/3" or "2/3 +1 standby".
func FormatReadyCount(ready, desired, standby uint32) string {
	if standby > 0 {
		return fmt.Sprintf("%d/%d +%d standby", ready, desired, standby)
	}
	return fmt.Sprintf("%d/%d", ready, desired)
}

// PrintHealth prints a job's health, unless it only repeats the job's status.
func PrintHealth(a *cli.App, h *berthv1.JobHealth) {
	if h == nil || h.GetState() == berthv1.JobHealthStopped {
		return
	}
	a.Printf("health %s", a.Status(h.GetState()))
	if ready := FormatReady(h); ready != "" {
		a.Printf("  %s ready", ready)
	}
	if h.GetReason() != "" {
		a.Printf("  %s", ui.OneLine(h.GetReason()))
	}
	if h.GetAllocId() != "" {
		a.Printf(" (alloc %s)", ui.ShortID(h.GetAllocId()))
	}
	a.Printf("\n")
}
