package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/internal/index"
)

// distinctHosts is the operator that permits one instance per node.
const distinctHosts = "distinct_hosts"

// nodeIDAttribute is the attribute that differs between all nodes.
const nodeIDAttribute = "node.id"

// GroupKey identifies a group of a job.
type GroupKey struct{ Namespace, Job, Group string }

// Group is a job's group, compiled for placement. It is immutable, so asks and fleets may share
// it.
type Group struct {
	Key      GroupKey
	Priority uint32
	// Count is the total number of instances, which spread targets refer to.
	Count int
	// Gang is set if an ask must be placed completely or not at all.
	Gang bool

	// job and spec are what the group was compiled from.
	job     *berthv1.Job
	spec    *berthv1.Group
	options Options

	checks             staticChecks
	strategy           strategy
	spreads            []spread
	limits             []limit
	instanceAffinities []instanceAffinity
	placementGroups    []GroupKey
	distinctHosts      scope
	onePerValue        bool // a limit permits only one instance per value
	domains            [2]partitionKey
	siblings           []GroupKey
	avoidSelf          bool          // prefer nodes without an instance of the group
	locality           *locality     // nil without a requirement
	patience           time.Duration // see patienceOf
	req                *fit.Request
	shape              index.Shape
	// hash is the key in Fleet.groupCache.
	hash uint64
}

type spread struct {
	attribute string
	// weight scales the spread's score. With weight 1, one instance above a value's target
	// outweighs all affinities.
	weight  float64
	targets []target // sorted by value; nil spreads evenly
}

// target is the desired fraction of instances on nodes with one attribute value.
type target struct {
	value string
	share float64
}

// Compile prepares a group for placement. An error names the invalid part of the spec. The API
// rejects invalid jobs before they reach the scheduler.
func Compile(job *berthv1.Job, group *berthv1.Group) (*Group, error) {
	return CompileOnNetworks(job, group, nil)
}

// CompileOnNetworks is like Compile for a group whose nodes must be connected to physical networks.
func CompileOnNetworks(job *berthv1.Job, group *berthv1.Group, physical []string) (*Group, error) {
	return CompileWith(job, group, Options{Physical: physical})
}

// Options are the inputs of a group's placement that come from resources other than its job.
type Options struct {
	// Physical lists the physical networks that nodes must be connected to.
	Physical []string
	// VMCPURatio divides the shared CPU that VMs reserve. Values up to 1 have no effect.
	VMCPURatio float64
	// VMMemoryRatio divides the guest memory that VMs with a balloon reserve. Values up to 1 have no effect.
	VMMemoryRatio float64
	// Stopped places the group as a stopped VM, without CPU, memory or devices.
	Stopped bool
}

// CompileWith is like Compile, with options.
func CompileWith(job *berthv1.Job, group *berthv1.Group, o Options) (*Group, error) {
	g := &Group{
		Key:      GroupKey{job.GetNamespace(), job.GetName(), group.GetName()},
		Priority: job.GetPriority(), Count: GroupSize(job, group), Gang: group.GetGang() || job.GetGang(),
		avoidSelf: job.GetType() == berthv1.Job_service,
		job:       job, spec: group, options: o,
	}
	g.placementGroups, g.checks.physical = placementGroupsOf(job, group), o.Physical
	for _, sibling := range job.GetGroups() {
		g.siblings = append(g.siblings, GroupKey{job.GetNamespace(), job.GetName(), sibling.GetName()})
	}
	if err := g.compileChecks(job, group); err != nil {
		return nil, fmt.Errorf("group %q: %w", group.GetName(), err)
	}
	g.compileSpreads(slices.Concat(job.GetSpreads(), group.GetSpreads()))
	var err error
	if g.strategy, err = compileStrategy(job.GetStrategy()); err != nil {
		return nil, fmt.Errorf("group %q: %w", group.GetName(), err)
	}
	if g.locality, err = compileLocality(job.LocalityOf(group)); err != nil {
		return nil, fmt.Errorf("group %q: %w", group.GetName(), err)
	}
	if o.Stopped {
		g.req, err = fit.CompileStopped(job.GetNamespace(), group)
	} else {
		g.req, err = fit.Compile(job.GetNamespace(), group, o.VMCPURatio)
	}
	if err != nil {
		return nil, fmt.Errorf("group %q: %w", group.GetName(), err)
	}
	g.req.NameGPUType(job.GetSlurm().GetOptions().GetGpuModel())
	if g.req.OvercommitMemory(group, o.VMMemoryRatio); g.req.OvercommittedMiB > 0 {
		g.checks.vmMemoryMiB = g.req.Total.Memory + g.req.OvercommittedMiB
		g.checks.computeKey()
	}
	g.shape, g.patience = index.ShapeOf(g.req), patienceOf(g)
	g.hash = hashString(g.Key.Namespace) ^ hashString(g.Key.Job)*3 ^ hashString(g.Key.Group)*5 ^ hashString(g.checks.key)
	g.compileColocated()
	g.compileDomains()
	return g, nil
}

// GroupCount returns a group's number of active instances, which defaults to 1. It is 0 while the group
// rests in a time share.
func GroupCount(g *berthv1.Group) int {
	if g.Resting() {
		return 0
	}
	return int(g.DeclaredCount())
}

// compileChecks separates the static checks, which depend only on the node, from the constraints
// between instances.
func (g *Group) compileChecks(job *berthv1.Job, group *berthv1.Group) error {
	drivers := map[string]bool{}
	constraints := slices.Concat(group.GetConstraints(), group.ImpliedConstraints())
	for _, t := range group.GetTasks() {
		drivers[t.GetDriver()] = true
		constraints = slices.Concat(constraints, t.GetConstraints(), t.ImpliedConstraints())
	}
	g.checks = newStaticChecks(job, drivers, g.checks.physical)
	g.checks.machine = berthv1.MachineNeedOf(job, group)
	g.checks.features = tenancy.GroupRequirement(job, group)
	g.checks.standby, g.checks.bestEffort = group.GetScaling().GetStandby() > 0 || group.GetTimeShare() != nil, group.GetBestEffort()
	if g.options.Stopped {
		g.checks.stoppable, g.checks.bestEffort = stoppableDrivers(group), false
	}
	g.checks.vm, g.checks.vmThreads = newVMChecks(job, group), overcommittedThreads(group, g.options.VMCPURatio)
	g.checks.network = group.RequiredNetwork()
	for _, p := range group.GetNetwork().GetPorts() {
		if address := p.Range().SingleAddress(); address != "" && !slices.Contains(g.checks.hostAddresses, address) {
			g.checks.hostAddresses = append(g.checks.hostAddresses, address)
		}
	}
	g.checks.tolerations = compileTolerations(slices.Concat(job.GetTolerations(), group.GetTolerations()))
	g.compileVolumes(job, group)
	g.compileArchs(job.GetArchWeights())
	for i, c := range slices.Concat(job.GetConstraints(), constraints) {
		among := sameJob
		if i >= len(job.GetConstraints()) {
			among = sameGroup
		}
		if err := g.compileConstraint(c, among); err != nil {
			return fmt.Errorf("constraint on %q: %w", c.GetAttribute(), err)
		}
	}
	for i, a := range slices.Concat(job.GetAffinities(), group.GetAffinities()) {
		if _, betweenInstances := limitOperators[a.GetOperator()]; betweenInstances {
			among := sameJob
			if i >= len(job.GetAffinities()) {
				among = sameGroup
			}
			if err := g.compileInstanceAffinity(a, among); err != nil {
				return fmt.Errorf("affinity to %q: %w", a.GetAttribute(), err)
			}
			continue
		}
		c, err := constraint.Compile(a.GetAttribute(), a.GetOperator(), a.GetValue())
		if err != nil {
			return fmt.Errorf("affinity to %q: %w", a.GetAttribute(), err)
		}
		g.checks.affinities = append(g.checks.affinities, affinity{c, a.GetWeight()})
	}
	g.checks.computeKey()
	return nil
}

func (g *Group) compileConstraint(c *berthv1.Constraint, among scope) error {
	switch c.GetOperator() {
	case distinctHosts:
		if c.GetAmong() != "" {
			return g.compileLimit(c, among)
		}
		if c.GetValue() != "false" {
			g.distinctHosts = max(g.distinctHosts, among)
		}
		return nil
	case "distinct_property", "same_property", "apart_from":
		return g.compileLimit(c, among)
	}
	compiled, err := constraint.Compile(c.GetAttribute(), c.GetOperator(), c.GetValue())
	g.checks.constraints = append(g.checks.constraints, compiled)
	return err
}

func (g *Group) compileSpreads(spreads []*berthv1.Spread) {
	for _, s := range spreads {
		weight := s.GetWeight()
		if weight == 0 {
			weight = 50
		}
		out := spread{attribute: s.GetAttribute(), weight: float64(weight) / 50}
		for _, t := range s.GetTargets() {
			out.addTarget(t.GetValue(), float64(t.GetPercent())/100)
		}
		g.spreads = append(g.spreads, out)
	}
}

// addTarget adds to a value's target.
func (s *spread) addTarget(value string, share float64) {
	i, found := slices.BinarySearchFunc(s.targets, value, func(t target, value string) int { return strings.Compare(t.value, value) })
	if !found {
		s.targets = slices.Insert(s.targets, i, target{value: value})
	}
	s.targets[i].share += share
}
