package scheduler

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/explain"
	"github.com/berthd/berth/scheduler/topology"
)

// Ledger counts the usage of namespaces with a quota: the grants that their allocations hold on
// existing nodes that are not exempt. Namespaces without a quota are not tracked. The fleet keeps a Ledger so that its
// placements respect quotas. The FSM keeps another to enforce quotas on all other placements. A
// Ledger is not safe for concurrent use.
type Ledger struct {
	accounts map[string]*account
	// exempt holds the nodes whose usage is tracked, but omitted from the totals.
	exempt map[string]bool
}

// Open sets a namespace's quota. If the namespace was not counted before, Open reads the node and
// assignment of each of its allocations from allocs. A nil quota removes the namespace from the
// ledger.
func (l *Ledger) Open(namespace string, quota *berthv1.Quota, allocs iter.Seq2[string, *berthv1.Assignment]) {
	if quota == nil {
		delete(l.accounts, namespace)
		return
	}
	if a := l.accounts[namespace]; a != nil {
		a.setQuota(quota)
		return
	}
	if l.accounts == nil {
		l.accounts = map[string]*account{}
	}
	l.accounts[namespace] = &account{nodes: map[string]*Use{}}
	l.accounts[namespace].setQuota(quota)
	for node, a := range allocs {
		l.Hold(namespace, node, a)
	}
}

// Counts reports whether a namespace's usage is counted.
func (l *Ledger) Counts(namespace string) bool { return l.accounts[namespace] != nil }

// Limited reports whether a namespace's quota limits any resource. With an empty quota, usage is
// counted but not limited.
func (l *Ledger) Limited(namespace string) bool {
	a := l.accounts[namespace]
	return a != nil && a.limited
}

// Usage returns what a counted namespace uses. The caller must not modify DevicesMilli.
func (l *Ledger) Usage(namespace string) Use {
	if a := l.accounts[namespace]; a != nil {
		return a.used
	}
	return Use{}
}

// Namespaces returns the counted namespaces, sorted.
func (l *Ledger) Namespaces() []string { return slices.Sorted(maps.Keys(l.accounts)) }

// Used returns a namespace's usage as a Quota message, or nil if the namespace is not counted.
func (l *Ledger) Used(namespace string) *berthv1.Quota {
	if a := l.accounts[namespace]; a != nil {
		return a.used.Quota()
	}
	return nil
}

// Hold counts an assignment on a node.
func (l *Ledger) Hold(namespace, node string, a *berthv1.Assignment) {
	if l.Counts(namespace) {
		use := UseOf(a)
		l.HoldUse(namespace, node, &use)
	}
}

// Release reverts Hold.
func (l *Ledger) Release(namespace, node string, a *berthv1.Assignment) {
	if l.Counts(namespace) {
		use := UseOf(a)
		l.release(namespace, node, &use)
	}
}

// HoldUse counts usage on a node. It ignores namespaces that are not counted.
func (l *Ledger) HoldUse(namespace, node string, use *Use) {
	acc := l.accounts[namespace]
	if acc == nil {
		return
	}
	nodeUse := acc.nodes[node]
	if nodeUse == nil {
		nodeUse = &Use{}
		acc.nodes[node] = nodeUse
	}
	if nodeUse.Add(*use); !l.exempt[node] {
		acc.used.Add(*use)
	}
}

func (l *Ledger) release(namespace, node string, use *Use) {
	acc := l.accounts[namespace]
	nodeUse := acc.nodes[node]
	if nodeUse == nil {
		return // DropNode has already subtracted it
	}
	if !l.exempt[node] {
		acc.used.sub(use)
	}
	if nodeUse.sub(use); nodeUse.Allocs == 0 {
		delete(acc.nodes, node)
	}
}

// DropNode subtracts all usage on a node.
func (l *Ledger) DropNode(node string) {
	for _, acc := range l.accounts {
		if nodeUse := acc.nodes[node]; nodeUse != nil && !l.exempt[node] {
			acc.used.sub(nodeUse)
		}
		delete(acc.nodes, node)
	}
}

// SetExempt sets whether the usage on a node is omitted from the totals. See Node.ChargesQuota.
func (l *Ledger) SetExempt(node string, exempt bool) {
	if l.exempt[node] == exempt {
		return
	}
	if l.exempt == nil {
		l.exempt = map[string]bool{}
	}
	if l.exempt[node] = true; !exempt {
		delete(l.exempt, node)
	}
	for _, acc := range l.accounts {
		switch nodeUse := acc.nodes[node]; {
		case nodeUse == nil:
		case exempt:
			acc.used.sub(nodeUse)
		default:
			acc.used.Add(*nodeUse)
		}
	}
}

// LeastUse returns the minimum quota usage of one instance of the group. The actual usage is
// higher if the granted exclusive cores have several threads, and by the GPU fractions of MIG instances.
func (g *Group) LeastUse() Use {
	u := Use{CPUMilli: g.req.Total.LeastMilli(), MemoryMiB: g.req.Total.Memory + g.req.OvercommittedMiB, DiskMiB: g.req.DiskMiB, Allocs: 1,
		BestEffortMilli: g.req.BestEffort.Milli, BestEffortMiB: g.req.BestEffort.MemoryMiB}
	for _, h := range g.req.Total.Hugepages {
		u.MemoryMiB += h.Count * h.SizeKiB / 1024
	}
	for _, d := range g.req.Total.Devices {
		if u.DevicesMilli == nil {
			u.DevicesMilli = map[string]uint64{}
		}
		u.DevicesMilli[d.Kind] += uint64(d.Count) * uint64(cmp.Or(d.Share, 1000))
	}
	return u
}

// SetQuota sets a namespace's quota, or removes it if quota is nil. allocs yields the namespace's
// allocations, and is read only if the namespace had no quota before.
func (f *Fleet) SetQuota(namespace string, quota *berthv1.Quota, allocs iter.Seq[*berthv1.Alloc]) {
	f.quotas.Open(namespace, quota, func(yield func(string, *berthv1.Assignment) bool) {
		for a := range allocs {
			if _, ok := f.slots[a.GetNodeId()]; ok && a.HoldsGrant() && !yield(a.GetNodeId(), a.GetAssignment()) {
				return
			}
		}
	})
}

// SetFeatureLevel sets the cluster's feature level, which decides whose grants count against quotas. The default is the latest.
func (f *Fleet) SetFeatureLevel(level uint32) {
	if level == f.level {
		return
	}
	f.level = level
	for id, slot := range f.slots {
		f.quotas.SetExempt(id, !f.nodes[slot].node.ChargesQuota(level))
	}
}

// SetBorrowing sets whether a namespace may borrow idle quota. Call it after SetQuota.
func (f *Fleet) SetBorrowing(namespace string, borrows bool) {
	f.quotas.SetBorrowing(namespace, borrows)
}

// remedies returns the remedies for a job that a namespace's quota blocks. each is the usage of one instance.
func (l *Ledger) remedies(namespace string, each *Use) []string {
	own := "stop a job in namespace " + namespace
	a, resources := l.limits(namespace)
	for _, r := range resources {
		if limit := r.of(&a.quota); r.of(each) > limit && !a.mayBorrow(r) {
			own = fmt.Sprintf("request at most %s %s: one instance exceeds the whole quota", r.format(limit), r.name)
		}
	}
	if a != nil && a.shareOfNothing() {
		return []string{"join a node to one of the namespace's node pools"}
	}
	return []string{own, QuotaRemedy(namespace)}
}

// QuotaRemedy returns the remedy for an exceeded quota that only an operator can apply.
func QuotaRemedy(namespace string) string {
	return "ask an operator to raise the quota: berth namespace apply " + namespace + " -quota ..."
}

// Borrows reports whether a job must borrow quota to start. It tests all asks of a gang, and
// otherwise one instance of the first ask.
func (f *Fleet) Borrows(asks []*Ask) bool {
	if len(asks) == 0 {
		return false
	}
	a := f.quotas.accounts[asks[0].Group.Key.Namespace]
	if a == nil || !a.borrows {
		return false
	}
	demand := demandOf(minimalAsks(asks))
	return !a.within(&demand)
}

// maxDemandOf returns the maximum quota usage of the asks, which assumes placement on the nodes
// with the most threads per core, and MIG instances that fill their GPUs.
func (f *Fleet) maxDemandOf(asks []*Ask) Use {
	demand := demandOf(asks)
	if mig := demand.DevicesMilli["mig"]; mig > 0 {
		demand.addDevice("gpu", mig)
	}
	for _, ask := range asks {
		if cores := ask.wanted() * ask.Group.req.Total.Cores; cores > 0 {
			demand.CPUMilli += 1000 * uint64(cores*max(f.refreshCapacity().coreThreads-1, 0))
		}
	}
	return demand
}

// quotaMayBlock reports whether the asks, which belong to one job, may exceed its quota.
func (f *Fleet) quotaMayBlock(asks []*Ask) bool {
	namespace := asks[0].Group.Key.Namespace
	if !f.quotas.Limited(namespace) {
		return false
	}
	demand := f.maxDemandOf(asks)
	return f.quotas.OverUse(namespace, &demand) != ""
}

// Quotas returns the fleet's ledger, which the caller must not modify.
func (f *Fleet) Quotas() *Ledger { return &f.quotas }

// instancesInQuota returns how many instances of an ask fit in the quota and, if some do not, the
// reason. For a gang, the number is either all instances or 0.
func (f *Fleet) instancesInQuota(ask *Ask) (int, string) {
	wanted, g := ask.wanted(), ask.Group
	if !f.quotas.Limited(g.Key.Namespace) {
		return wanted, ""
	}
	minimum := g.LeastUse()
	allowed, over := f.quotas.instancesInQuota(g.Key.Namespace, &minimum, wanted)
	if ask.atomic() && allowed < wanted {
		allowed = 0
	}
	return allowed, over
}

// charge adds a newly placed instance to its namespace's usage. It returns a message if that
// exceeds the quota, and "" otherwise.
func (f *Fleet) charge(g *Group, slot int32, grant *topology.Grant) string {
	if !f.quotas.Counts(g.Key.Namespace) {
		return ""
	}
	use := g.useOf(f.nodes[slot].usage.Machine(), grant)
	over := f.quotas.OverUse(g.Key.Namespace, &use)
	f.quotas.HoldUse(g.Key.Namespace, f.nodes[slot].node.GetId(), &use)
	return over
}

// overQuota explains why the quota blocks the remaining instances. reason describes why the first
// of them was blocked. It is reported only if the minimum usage of the remaining instances would
// fit in the quota.
func (f *Fleet) overQuota(g *Group, remaining int, reason string) *berthv1.Explanation {
	minimum := g.LeastUse()
	all := minimum.times(uint64(remaining))
	if over := f.quotas.OverUse(g.Key.Namespace, &all); over != "" {
		reason = over
	}
	return &berthv1.Explanation{Needs: explain.Needs(g.req), Failed: []*berthv1.FailedCheck{{Check: quotaCheck, Detail: reason}}, Remedies: f.quotas.remedies(g.Key.Namespace, &minimum)}
}

// quotaCheck is the name of the failed check for an exceeded quota.
const quotaCheck = "quota"
