package explain

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/units"
	"github.com/berthd/berth/topology"
)

// hardwareLimits finds the resources of which a request needs more than any empty node has, so
// that freeing capacity cannot help.
type hardwareLimits struct {
	seen  map[*topology.Machine]bool
	short map[string]hardwareLimit // by resource
}

// hardwareLimit counts the machines with too little of a resource.
type hardwareLimit struct {
	machines int
	closest  *berthv1.Shortfall
}

// add checks a node's hardware, unless an identical node was added before.
func (h *hardwareLimits) add(m *topology.Machine, req *fit.Request) {
	if h.seen[m] {
		return
	}
	h.seen[m] = true
	empty := topology.NewUsage(m)
	counted := map[string]bool{topology.Port: true} // ports are not a matter of size
	for _, scopes := range [][][]*berthv1.Shortfall{{nodeShortfalls(empty, req)}, cellScopes(empty, req)} {
		for _, s := range scopes[0] {
			if closest := smallestShortfall(scopes, s.GetResource()); closest != nil && !counted[s.GetResource()] {
				counted[s.GetResource()] = true
				h.count(closest)
			}
		}
	}
}

// smallestShortfall returns the shortfall of a resource with the most free, or nil if a scope has
// enough of it.
func smallestShortfall(scopes [][]*berthv1.Shortfall, resource string) (closest *berthv1.Shortfall) {
	for _, short := range scopes {
		i := slices.IndexFunc(short, func(s *berthv1.Shortfall) bool { return s.GetResource() == resource })
		if i < 0 {
			return nil
		}
		if closest == nil || short[i].GetFree() > closest.GetFree() {
			closest = short[i]
		}
	}
	return closest
}

func (h *hardwareLimits) count(s *berthv1.Shortfall) {
	limit := h.short[s.GetResource()]
	if limit.machines++; limit.closest == nil || s.GetFree() > limit.closest.GetFree() {
		limit.closest = s
	}
	h.short[s.GetResource()] = limit
}

// describe returns a line for each resource that no node has enough of.
func (h *hardwareLimits) describe(req *fit.Request) (lines []string) {
	for _, limit := range h.short {
		if limit.machines == len(h.seen) {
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
		amount = units.Memory(free) + " of memory"
	case topology.HugePages:
		amount = units.Count(free, "hugepage") + " of the requested size"
	case topology.Disk:
		amount, perCell = units.Memory(free)+" of disk", false
	default:
		amount, perCell = units.Count(free, matchingDevice(req, s.GetResource())), s.GetCell() != topology.NodeWide
	}
	place := "node"
	if perCell {
		place = "cell"
	}
	if free > 0 {
		return fmt.Sprintf("no %s has more than %s", place, amount)
	}
	_, noun, _ := strings.Cut(amount, " ")
	return fmt.Sprintf("no %s has any %s", place, strings.TrimPrefix(strings.TrimPrefix(noun, "MiB "), "of "))
}
