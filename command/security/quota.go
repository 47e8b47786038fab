package security

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/near"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const quotaHelp = "A quota limits the total resources of the namespace's allocations: cpu (in threads, or as \"500m\"), memory (including hugepages), disk, allocs, storage (volumes in pools), " +
	"and devices by kind, such as gpu=16. Best-effort work counts against best_effort_cpu and best_effort_memory, which default to cpu and memory. " +
	"MIG instances count as fractions of a GPU. For a resource that the quota omits, tenants keep their share of the cluster (the limit max_share_percent). " +
	"An empty amount (\"gpu=\") removes one amount, and -no-quota removes all."

// SetQuota applies a limit such as "gpu=16" to q.
func SetQuota(q *berthv1.Quota, limit string) error {
	key, text, ok := strings.Cut(limit, "=")
	if !ok || key == "" {
		return problem.New(problem.Invalid, "-quota", "expected resource=amount, got %q", limit).WithRemedy("for example: cpu=64, memory=256GiB or gpu=16")
	}
	zero := problem.New(problem.Invalid, "-quota", "%s: the amount must be above 0", key).WithRemedy("to allow almost nothing, use the smallest amount")
	amount := func(unit berthv1.Unit) (n uint64, err error) {
		if text == "" {
			return 0, nil
		}
		if n, err = jobspec.Quantity(text, unit); err != nil {
			return 0, problem.New(problem.Invalid, "-quota", "%s: %w", key, err)
		} else if n == 0 {
			return 0, zero
		}
		return n, nil
	}
	var err error
	switch key {
	case "cpu":
		q.CpuMilli, err = amount(berthv1.Unit_UNIT_MILLI)
	case "memory":
		q.MemoryMib, err = amount(berthv1.Unit_UNIT_MIB)
	case "best_effort_cpu":
		q.BestEffortCpuMilli, err = amount(berthv1.Unit_UNIT_MILLI)
	case "best_effort_memory":
		q.BestEffortMemoryMib, err = amount(berthv1.Unit_UNIT_MIB)
	case "disk":
		q.DiskMib, err = amount(berthv1.Unit_UNIT_MIB)
	case "storage":
		q.StorageMib, err = amount(berthv1.Unit_UNIT_MIB)
	case "allocs":
		q.Allocs, err = 0, nil
		if text != "" {
			if q.Allocs, err = strconv.ParseUint(text, 10, 64); err != nil {
				err = problem.New(problem.Invalid, "-quota", "invalid allocation count %q", text)
			} else if q.GetAllocs() == 0 {
				err = zero
			}
		}
	default:
		if meant := mistypedQuota(key); meant != "" && text != "" {
			return problem.New(problem.Invalid, "-quota", "unknown resource %q; did you mean %q?", key, meant)
		}
		var n uint64
		n, err = amount(berthv1.Unit_UNIT_MILLI)
		if q.DevicesMilli == nil {
			q.DevicesMilli = map[string]uint64{}
		}
		if q.DevicesMilli[key] = n; text == "" {
			delete(q.DevicesMilli, key)
		}
	}
	return err
}

// mistypedQuota returns the resource that a key probably stands for, or "". Any other key is a kind of device, and plugins
// can add kinds, so the quota would silently limit nothing. Short names are not compared, because "tpu" resembles "cpu".
func mistypedQuota(key string) string {
	word := strings.ToLower(key)
	if key == "gpu" || strings.ContainsAny(key, "./") {
		return ""
	}
	for prefix, name := range map[string]string{"cpu": "cpu", "core": "cpu", "gpu": "gpu", "mem": "memory", "ram": "memory", "disk": "disk", "alloc": "allocs"} {
		if strings.HasPrefix(word, prefix) {
			return name
		}
	}
	return near.Word(word, []string{"memory", "storage", "allocs", "best_effort_cpu", "best_effort_memory"})
}

// borrowWarnings warns if the default limits keep tenants from reclaiming the quota that they lend.
func borrowWarnings(ctx context.Context, c *client.Client) []string {
	kind := securitykind.DefaultLimits
	r, _ := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: kind.Name, Name: kind.FixedName}) // it need not exist
	if l := kind.Spec(r); l == nil || l.Preempt == nil || l.GetPreempt() {
		return nil
	}
	return []string{"default_limits has preempt = false, so tenants cannot reclaim the quota that this namespace borrows; " +
		"set preempt = true there, or in the limits of each lending namespace"}
}

// printQuota prints a namespace's usage and limits.
func printQuota(a *cli.App, u *berthv1.NamespaceUsage) {
	t := ui.NewTable(ui.Column{Title: "RESOURCE"}, ui.Column{Title: "USED", Right: true}, ui.Column{Title: "QUOTA", Right: true}, ui.Column{Title: "LEFT", Right: true})
	row := func(resource string, used, quota uint64, format func(uint64) string) {
		limit, remaining := "-", "-"
		if quota > 0 {
			limit, remaining = format(quota), format(quota-min(used, quota))
		}
		t.Add(resource, format(used), limit, remaining)
	}
	q, used := u.GetQuota(), u.GetUsed()
	row("cpu", used.GetCpuMilli(), q.GetCpuMilli(), ui.Milli)
	row("memory", used.GetMemoryMib(), q.GetMemoryMib(), ui.MiB)
	if cpu, memory := q.BestEffortLimits(); used.GetBestEffortMemoryMib()+q.GetBestEffortCpuMilli()+q.GetBestEffortMemoryMib() > 0 {
		row("best_effort_cpu", used.GetBestEffortCpuMilli(), cpu, ui.Milli)
		row("best_effort_memory", used.GetBestEffortMemoryMib(), memory, ui.MiB)
	}
	row("disk", used.GetDiskMib(), q.GetDiskMib(), ui.MiB)
	if used.GetStorageMib()+q.GetStorageMib() > 0 {
		row("storage", used.GetStorageMib(), q.GetStorageMib(), ui.MiB)
	}
	row("allocs", used.GetAllocs(), q.GetAllocs(), func(n uint64) string { return fmt.Sprint(n) })
	kinds := slices.Concat(cli.SortedKeys(q.GetDevicesMilli()), cli.SortedKeys(used.GetDevicesMilli()))
	slices.Sort(kinds)
	for _, kind := range slices.Compact(kinds) {
		row(kind, used.GetDevicesMilli()[kind], q.GetDevicesMilli()[kind], ui.Milli)
	}
	a.Table(t)
}
