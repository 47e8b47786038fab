package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/sim/queuesim"
)

// Queue simulates a stream of jobs and prints utilisation and waiting times by job size.
func Queue(ctx context.Context, out Output, cfg queuesim.Config) error {
	result, err := queuesim.Run(ctx, cfg)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(result)
	}
	out.printf("%s on %s with 8 GPUs each, load %g, seed %d\n", ui.Count(cfg.Jobs, "job"), ui.Count(cfg.Nodes, "node"), cfg.Load, cfg.Seed)
	for _, p := range result.Policies {
		out.printf("\n%s: GPU utilisation %s\n", p.Policy, percent(p.UtilisationPercent, 1))
		if cfg.HalfLife > 0 {
			var shares []string
			for _, namespace := range slices.Sorted(maps.Keys(p.SharePercent)) {
				shares = append(shares, namespace+" "+percent(p.SharePercent[namespace], 1))
			}
			out.printf("share of the GPU time: %s\n", strings.Join(shares, ", "))
		}
		t := newTable(1, "SIZE", "JOBS", "BACKLOG", "WAIT P50", "P90", "P99", "MAX")
		for _, w := range p.Sizes {
			size := ui.Count(w.GPUs, "GPU")
			if w.Instances > 1 {
				size += fmt.Sprintf(" (gang of %d)", w.Instances)
			}
			t.Add(size, w.Jobs, w.Pending, formatWait(w.P50), formatWait(w.P90), formatWait(w.P99), formatWait(w.Max))
		}
		out.Table(t)
	}
	return nil
}

// formatWait rounds a wait to minutes: "12m", "3h05m".
func formatWait(seconds float64) string {
	minutes := int64(time.Duration(seconds*float64(time.Second)).Round(time.Minute) / time.Minute)
	if minutes < 60 {
		return fmt.Sprintf("%dm", minutes)
	}
	return fmt.Sprintf("%dh%02dm", minutes/60, minutes%60)
}
