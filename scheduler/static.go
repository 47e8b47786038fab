package scheduler

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/internal/explain"
)

// AllPools is the node pool of a job that may use every pool.
const (
	AllPools    = "all"
	defaultPool = "default"
)

// staticChecks are the checks that depend only on the node, not on its allocations. Groups with
// the same key share a cached view.
type staticChecks struct {
	pool          string
	archs         []string
	drivers       []string
	volumes       []*berthv1.VolumeGrant
	bound         []*BoundVolume // the volumes in pools
	network       string         // network mode; empty for host networking
	physical      []string       // physical networks of the attachments; for a machine, its one PhysicalSegment
	hostAddresses []string       // addresses on which ports are published
	constraints   []constraint.Check
	affinities    []affinity
	tolerations   []toleration
	weightedArchs []string // architectures with a weight; the others are avoided
	reservation   reservationClaim
	features      berthv1.Requirement  // the feature level that the node's agent must support
	machine       *berthv1.MachineNeed // nil unless the group needs a bare-metal machine
	standby       bool                 // the drivers must support standby instances
	maintenance   string               // owner of a maintenance's job, which may use the nodes that it holds
	stoppable     []string             // the drivers that must support stopped VMs
	bestEffort    bool
	vmThreads     int // the CPU threads that the largest overcommitted VM needs, or 0
	vm            vmChecks
	vmMemoryMiB   uint64 // the full memory of a group with overcommitted VMs, or 0
	key           string
}

type affinity struct {
	constraint.Check
	weight int32
}

func newStaticChecks(job *berthv1.Job, drivers map[string]bool, physical []string) staticChecks {
	s := staticChecks{physical: physical, pool: job.GetNodePool(), archs: slices.Sorted(slices.Values(job.GetArch())), reservation: newReservationClaim(job)}
	s.maintenance = job.Maintenance()
	if s.pool == "" {
		s.pool = defaultPool
	}
	for d := range drivers {
		s.drivers = append(s.drivers, d)
	}
	slices.Sort(s.drivers)
	return s
}

// computeKey sets key, which covers everything that the checks depend on.
func (s *staticChecks) computeKey() {
	var b strings.Builder
	fmt.Fprintf(&b, "%q %q %q %q %q %q", s.pool, s.archs, s.drivers, s.weightedArchs,
		[]string{s.reservation.name, s.reservation.namespace, s.reservation.job}, s.tolerationKey())
	if s.features.Level > 0 {
		fmt.Fprintf(&b, " %v", s.features)
	}
	b.WriteString(s.maintenance)
	b.WriteString(s.vm.key())
	if s.standby {
		b.WriteString(" standby")
	}
	if len(s.stoppable) > 0 {
		fmt.Fprintf(&b, " stopped=%q", s.stoppable)
	}
	if s.bestEffort {
		b.WriteString(" best-effort")
	}
	if s.vmMemoryMiB > 0 {
		fmt.Fprintf(&b, " memory=%d", s.vmMemoryMiB)
	}
	if s.vmThreads > 0 {
		fmt.Fprintf(&b, " threads=%d", s.vmThreads)
	}
	for _, v := range s.volumes {
		fmt.Fprintf(&b, " %q", []string{v.GetNamespace(), v.GetName(), v.GetAccess()})
	}
	for _, v := range s.bound {
		b.WriteString(v.key())
	}
	if s.machine != nil {
		fmt.Fprintf(&b, " machine=%q", s.machine.Key())
	}
	if s.network != "" {
		fmt.Fprintf(&b, " network=%q %q", s.network, s.physical)
	}
	for _, address := range s.hostAddresses {
		fmt.Fprintf(&b, " address=%q", address)
	}
	for _, c := range s.constraints {
		fmt.Fprintf(&b, " %q", c.Text)
	}
	for _, a := range s.affinities {
		fmt.Fprintf(&b, " %q%+d", a.Text, a.weight)
	}
	s.key = b.String()
}

// failures yields the name and description of each check that a node fails, in order of
// precedence. reserved is the node's active reservation, or nil.
func (s *staticChecks) failures(n *berthv1.Node, reserved *berthv1.Reservation, yield func(name, detail string) bool) {
	if n.GetStatus() != berthv1.Node_ready && !yield("status", "node is "+n.GetStatus().String()) {
		return
	}
	if n.GetEligibility() != berthv1.Node_eligible && !n.MaintainedBy(s.maintenance) && !yield("eligibility", "node is not eligible") {
		return
	}
	if s.pool != AllPools && poolOf(n) != s.pool && !yield("pool", "node is not in pool "+s.pool) {
		return
	}
	if len(s.archs) > 0 && !slices.Contains(s.archs, n.GetArch()) &&
		!yield("arch", "architecture is not "+strings.Join(s.archs, " or ")) {
		return
	}
	for _, name := range s.drivers {
		if why := s.driverRefuses(n, name); why != "" && !yield("driver", why) {
			return
		}
	}
	if s.features.Level > 0 && n.AgentFeatureLevel() < s.features.Level &&
		!yield("agent", "agent must be upgraded to support "+s.features.Feature) {
		return
	}
	for _, v := range s.volumes {
		if why := VolumeRefuses(n, v); why != "" && !yield("volume", why) {
			return
		}
	}
	for _, v := range s.bound {
		if why := v.refuses(n); why != "" && !yield("volume", why) {
			return
		}
	}
	if why := s.machine.Refuses(n); why != "" && !yield("machine", why) {
		return
	}
	if why := networkFailure(n, s.network, s.physical); why != "" && !yield("network", why) {
		return
	}
	for _, address := range s.hostAddresses {
		if !n.HasAddress(address) && !yield("network", "node does not have the address "+address) {
			return
		}
	}
	for i := range s.constraints {
		c := &s.constraints[i]
		if v, has := constraint.NodeAttribute(n, c.Attribute); !c.Match(v, has) && !yield("constraint", c.Detail) {
			return
		}
	}
	for t := range s.untolerated(n, berthv1.Taint_keep_off) {
		if !yield("taint", explain.TaintPrefix+formatTaint(t)) {
			return
		}
	}
	if why := s.reservation.rejectReason(reserved); why != "" && !n.MaintainedBy(s.maintenance) && !yield("reservation", why) {
		return
	}
	if s.vm.failures(n, yield) {
		s.overcommitFailures(n, yield)
	}
}

// overcommitFailures continues failures with the checks of overcommitted VMs and best-effort work.
func (s *staticChecks) overcommitFailures(n *berthv1.Node, yield func(name, detail string) bool) {
	if why := vmSizeFailure(n, s.vmThreads); why != "" && !yield(explain.VMSize, why) {
		return
	}
	if why := vmMemoryFailure(n, s.vmMemoryMiB); why != "" && !yield(explain.VMSize, why) {
		return
	}
	if s.bestEffort {
		if why := bestEffortFailure(n, s.drivers); why != "" {
			yield(explain.BestEffort, why)
		}
	}
}

func (s *staticChecks) ok(n *berthv1.Node, reserved *berthv1.Reservation) bool {
	if s.blockedVolume() != nil {
		return false
	}
	ok := true
	s.failures(n, reserved, func(string, string) bool {
		ok = false
		return false
	})
	return ok
}

// common returns a copy of the checks without constraints and affinities. Most jobs have these
// remaining checks in common.
func (s *staticChecks) common() *staticChecks {
	c := *s
	c.constraints, c.affinities = nil, nil
	c.computeKey()
	return &c
}

func poolOf(n *berthv1.Node) string {
	if n.GetPool() == "" {
		return defaultPool
	}
	return n.GetPool()
}

func networkFailure(n *berthv1.Node, mode string, physical []string) string {
	switch mode {
	case "":
		return ""
	case berthv1.NetworkTenant:
		if n.IsMachine() {
			return berthv1.MachineNetworkRefuses(n.GetAttributes()[berthv1.MachineNetworkAttribute], strings.Join(physical, ""))
		}
		return tenantFailure(n.GetAttributes(), physical)
	}
	switch status := n.GetAttributes()[berthv1.NetworkAttribute(mode)]; status {
	case berthv1.NetworkReady:
		return ""
	case "":
		return "network " + mode + " is not configured"
	default:
		return fmt.Sprintf("network %s is unavailable: %.160s", mode, status)
	}
}

func tenantFailure(attributes map[string]string, physical []string) string {
	if attributes[berthv1.AttributeOVNDatapath] == "" {
		return strings.TrimSuffix(fmt.Sprintf("node does not run OVN: %.160s", attributes[berthv1.AttributeOVNProblem]), ": ")
	}
	for _, name := range physical {
		switch attributes[berthv1.AttributeOVNPhysical+name] {
		case "up":
		case "":
			return "node is not connected to the physical network " + name
		default:
			return "node's link to the physical network " + name + " is down"
		}
	}
	return ""
}

// driverRefuses returns why a node's driver cannot run the group's tasks, or "".
func (s *staticChecks) driverRefuses(n *berthv1.Node, name string) string {
	why := driverFailure(n, name)
	if why == "" && slices.Contains(s.stoppable, name) {
		why = stopFailure(n, name)
	}
	if why != "" || !s.standby {
		return why
	}
	return standbyFailure(n, name)
}

func driverFailure(n *berthv1.Node, name string) string {
	for _, d := range n.GetDrivers() {
		if d.GetName() == name {
			if !d.GetHealthy() {
				return strings.TrimSuffix(fmt.Sprintf("driver %s is not healthy: %.120s", name, d.GetMessage()), ": ")
			}
			return ""
		}
	}
	return "driver " + name + " is missing"
}
