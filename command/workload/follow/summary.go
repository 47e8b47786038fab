package follow

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// formatGroup summarizes a group's request: "4 of gpu (2 GPU + 8 cores + 80 GiB each, gang)".
func formatGroup(job *berthv1.Job, g *berthv1.Group) string {
	summary := fmt.Sprintf("%d of %s", groupCount(g), g.GetName())
	if job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch {
		summary = g.GetName() + " on every node"
	}
	needs := groupNeeds(g)
	if needs == "" {
		return summary
	}
	if groupCount(g) > 1 {
		needs += " each"
	}
	if g.GetGang() {
		needs += ", gang"
	}
	return fmt.Sprintf("%s (%s)", summary, needs)
}

func groupCount(g *berthv1.Group) uint32 {
	if g.Count == nil {
		return 1
	}
	return g.GetCount()
}

// groupNeeds summarizes the resources of one instance, scarcest first.
func groupNeeds(g *berthv1.Group) string {
	var cores, shared uint32
	var memory uint64
	devices := map[string]uint32{}
	pages := map[uint64]uint64{}
	for _, t := range g.GetTasks() {
		r := t.GetResources()
		cores, shared, memory = cores+r.GetCores(), shared+r.GetCpuMilli(), memory+t.ReservedMemoryMiB()
		for _, d := range r.GetDevices() {
			devices[d.GetKind()] += max(d.GetCount(), 1) * cmp.Or(d.GetShareMilli(), 1000)
		}
		for _, h := range r.GetHugepages() {
			pages[h.GetSizeKib()] += h.GetCount()
		}
	}
	var parts []string
	for _, kind := range cli.SortedKeys(devices) {
		name := kind
		if len(kind) <= 3 {
			name = strings.ToUpper(kind)
		}
		parts = append(parts, ui.Milli(uint64(devices[kind]))+" "+name)
	}
	if cores > 0 {
		parts = append(parts, ui.Count(cores, "core"))
	}
	if shared > 0 {
		parts = append(parts, fmt.Sprintf("%dm CPU", shared))
	}
	for _, size := range cli.SortedKeys(pages) {
		parts = append(parts, fmt.Sprintf("%d pages of %s", pages[size], bytesize.Format(size<<10)))
	}
	if memory > 0 {
		parts = append(parts, ui.MiB(memory))
	}
	if g.GetBestEffort() {
		return strings.Join(parts, " + ") + " at best effort"
	}
	return strings.Join(parts, " + ")
}

// FormatJob returns the first line of `job run` output.
func FormatJob(job *berthv1.Job, version uint64) string {
	groups := make([]string, 0, len(job.GetGroups()))
	for _, g := range job.GetGroups() {
		groups = append(groups, formatGroup(job, g))
	}
	return fmt.Sprintf("%s v%d: %s", job.GetName(), version, strings.Join(groups, ", "))
}
