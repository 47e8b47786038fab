package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/units"
	"github.com/berthd/berth/scheduler/topology"
)

// hardwareLimits finds the resources for which a request exceeds the capacity of every node.
// Stopping other allocations cannot make such a request fit.
type hardwareLimits struct {
	seen       map[*topology.Machine]bool
	byResource map[string]hardwareLimit
}

// hardwareLimit counts the distinct node inventories that have too little of a resource. closest
// is the smallest shortfall among those inventories.
type hardwareLimit struct {
	inventories int
	closest     *berthv1.Shortfall
}

// add checks a node's hardware, unless an identical node was added before.
func (h *hardwareLimits) add(m *topology.Machine, req *fit.Request) {
	if h.seen[m] {
		return
	}
	h.seen[m] = true
	empty := topology.NewUsage(m)
	// Ports and the offer to best-effort work are not hardware limits.
	counted := map[string]bool{topology.Port: true, topology.BestEffortCPU: true, topology.BestEffortMemory: true}
	for _, scopes := range [][][]*berthv1.Shortfall{{nodeShortfalls(empty, req)}, cellScopes(empty, req)} {
		for _, s := range scopes[0] {
			if closest := smallestShortfall(scopes, s.GetResource()); closest != nil && !counted[s.GetResource()] {
				counted[s.GetResource()] = true
				h.count(closest)
			}
		}
	}
}

// smallestShortfall returns the smallest shortfall of a resource among the scopes, or nil if any
// scope has enough. A scope is the whole node or one NUMA cell.
func smallestShortfall(scopes [][]*berthv1.Shortfall, resource string) (closest *berthv1.Shortfall) {
	for _, shortfalls := range scopes {
		i := slices.IndexFunc(shortfalls, func(s *berthv1.Shortfall) bool { return s.GetResource() == resource })
		if i < 0 {
			return nil
		}
		if closest == nil || shortfalls[i].GetFree() > closest.GetFree() {
			closest = shortfalls[i]
		}
	}
	return closest
}

// count records that one more inventory has the shortfall.
func (h *hardwareLimits) count(s *berthv1.Shortfall) {
	limit := h.byResource[s.GetResource()]
	if limit.inventories++; limit.closest == nil || s.GetFree() > limit.closest.GetFree() {
		limit.closest = s
	}
	h.byResource[s.GetResource()] = limit
}

// describe returns a line for each resource that no node has enough of.
func (h *hardwareLimits) describe(req *fit.Request) (lines []string) {
	for _, limit := range h.byResource {
		if limit.inventories == len(h.seen) {
			lines = append(lines, describeLimit(limit.closest, req))
		}
	}
	slices.Sort(lines)
	return lines
}

// describeLimit returns a line such as "no cell has more than 16 cores".
func describeLimit(s *berthv1.Shortfall, req *fit.Request) string {
	free, perCell := s.GetFree(), req.Policy == fit.SingleCell
	var amount string
	switch s.GetResource() {
	case topology.Cores:
		if amount = units.Count(free, "core"); req.Total.Threads > 0 {
			amount = units.Count(free, "thread")
		}
	case topology.CPU:
		amount = units.CPU(free) + " of CPU"
	case topology.Memory:
		amount = bytesize.FormatExact(free) + " of memory"
	case topology.HugePages:
		amount = units.Count(free, "hugepage") + " of the requested size"
	case topology.Disk:
		amount, perCell = bytesize.FormatExact(free)+" of disk", false
	default:
		amount, perCell = units.Count(free, matchingDevice(req, s.GetResource())), s.GetCell() != topology.NodeWide
	}
	scope := "node"
	if perCell {
		scope = "cell"
	}
	if free > 0 {
		return fmt.Sprintf("no %s has more than %s", scope, amount)
	}
	_, noun, _ := strings.Cut(amount, " ")
	return fmt.Sprintf("no %s has any %s", scope, strings.TrimPrefix(strings.TrimPrefix(noun, "MiB "), "of "))
}
