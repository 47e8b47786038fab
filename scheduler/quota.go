package scheduler

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// Ledger counts what the allocations of namespaces with a quota hold: those that hold
// their grant, on nodes that are there. Namespaces without a quota cost nothing. The
// fleet keeps one, so that nothing is placed that breaks a quota; the FSM keeps one, so
// that nobody else breaks it. It is not safe for concurrent use.
type Ledger struct {
	accounts map[string]*account
}

// Open begins to count a namespace, from its allocations on nodes that are there, or
// changes the quota of one that is counted. Without a quota it is not counted any more.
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

// Counts says whether a namespace has a quota.
func (l *Ledger) Counts(namespace string) bool { return l.accounts[namespace] != nil }

// Limited reports whether a namespace's quota limits any resource. An empty quota only counts.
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

// Namespaces are those that are counted, in order.
func (l *Ledger) Namespaces() []string { return slices.Sorted(maps.Keys(l.accounts)) }

// Used is what a namespace that is counted holds.
func (l *Ledger) Used(namespace string) *berthv1.Quota {
	if a := l.accounts[namespace]; a != nil {
		return a.used.Quota()
	}
	return nil
}

// Hold counts an assignment that is held on a node.
func (l *Ledger) Hold(namespace, node string, a *berthv1.Assignment) {
	if l.Counts(namespace) {
		use := UseOf(a)
		l.HoldUse(namespace, node, &use)
	}
}

// Release takes back what Hold counted.
func (l *Ledger) Release(namespace, node string, a *berthv1.Assignment) {
	if l.Counts(namespace) {
		use := UseOf(a)
		l.release(namespace, node, &use)
	}
}

// HoldUse counts what is held on a node; not looked at where the namespace is not counted.
func (l *Ledger) HoldUse(namespace, node string, use *Use) {
	acc := l.accounts[namespace]
	if acc == nil {
		return
	}
	on := acc.nodes[node]
	if on == nil {
		on = &Use{}
		acc.nodes[node] = on
	}
	on.Add(*use)
	acc.used.Add(*use)
}

func (l *Ledger) release(namespace, node string, use *Use) {
	acc := l.accounts[namespace]
	on := acc.nodes[node]
	if on == nil {
		return // gone with its node
	}
	acc.used.sub(use)
	if on.sub(use); on.Allocs == 0 {
		delete(acc.nodes, node)
	}
}

// DropNode forgets what is held on a node.
func (l *Ledger) DropNode(node string) {
	for _, acc := range l.accounts {
		if on := acc.nodes[node]; on != nil {
			acc.used.sub(on)
			delete(acc.nodes, node)
		}
	}
}

// LeastUse returns the least quota that an instance of the group uses. It uses more if its
// exclusive cores have several threads.
func (g *Group) LeastUse() Use {
	u := Use{CPUMilli: g.total.leastMilli(), MemoryMiB: g.total.memory, DiskMiB: g.diskMiB, Allocs: 1}
	for _, h := range g.total.hugepages {
		u.MemoryMiB += h.Count * h.SizeKiB / 1024
	}
	for _, d := range g.total.devices {
		if u.DevicesMilli == nil {
			u.DevicesMilli = map[string]uint64{}
		}
		u.DevicesMilli[d.kind] += uint64(d.count) * uint64(cmp.Or(d.share, 1000))
	}
	return u
}

// SetQuota says what the allocations of a namespace may hold together; nil: no limit.
// allocs are all those of the namespace, looked at when it had no quota before.
func (f *Fleet) SetQuota(namespace string, quota *berthv1.Quota, allocs iter.Seq[*berthv1.Alloc]) {
	f.quotas.Open(namespace, quota, func(yield func(string, *berthv1.Assignment) bool) {
		for a := range allocs {
			if _, known := f.slots[a.GetNodeId()]; known && a.HoldsGrant() && !yield(a.GetNodeId(), a.GetAssignment()) {
				return
			}
		}
	})
}

// SetBorrowing sets whether a namespace may borrow idle quota. Call it after SetQuota.
func (f *Fleet) SetBorrowing(namespace string, borrows bool) {
	f.quotas.SetBorrowing(namespace, borrows)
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
	demand := demandOf(startUnit(asks))
	return !a.within(&demand)
}

// greatestDemandOf returns the quota usage of the asks on the nodes with the most threads per core.
func (f *Fleet) greatestDemandOf(asks []*Ask) Use {
	demand := demandOf(asks)
	for _, ask := range asks {
		if cores := ask.wanted() * ask.Group.total.cores; cores > 0 {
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
	demand := f.greatestDemandOf(asks)
	return f.quotas.OverUse(namespace, &demand) != ""
}

// Quotas is what is counted for quotas; not to be changed.
func (f *Fleet) Quotas() *Ledger { return &f.quotas }

// quotaRoom is how many instances of an ask its namespace's quota has room for, and why
// no more: of a gang all or none.
func (f *Fleet) quotaRoom(ask *Ask) (int, string) {
	wanted, g := ask.wanted(), ask.Group
	if !f.quotas.Limited(g.Key.Namespace) {
		return wanted, ""
	}
	least := g.LeastUse()
	room, over := f.quotas.room(g.Key.Namespace, &least, wanted)
	if ask.atomic() && room < wanted {
		room = 0
	}
	return room, over
}

// charge counts an instance that was just placed against its namespace's quota. Why it
// breaks it is the answer; "" when it does not.
func (f *Fleet) charge(g *Group, slot int32, grant *topology.Grant) string {
	if !f.quotas.Counts(g.Key.Namespace) {
		return ""
	}
	use := useOfGrant(f.nodes[slot].usage.Machine(), grant)
	over := f.quotas.OverUse(g.Key.Namespace, &use)
	f.quotas.HoldUse(g.Key.Namespace, f.nodes[slot].node.GetId(), &use)
	return over
}

// overQuota explains what of a group a quota keeps from being placed; why is of the first
// instance that it kept, where that is only known of it.
func (f *Fleet) overQuota(g *Group, left int, why string) *berthv1.Explanation {
	least := g.LeastUse()
	all := least.times(uint64(left))
	if over := f.quotas.OverUse(g.Key.Namespace, &all); over != "" {
		why = over
	}
	return &berthv1.Explanation{Needs: g.needs(), Failed: []*berthv1.FailedCheck{{Check: quotaCheck, Detail: why}}, Remedies: []string{
		"end something in namespace " + g.Key.Namespace,
		fmt.Sprintf("raise the quota: berth namespace apply %s -quota ...", g.Key.Namespace),
	}}
}

// quotaCheck is the name of the check against the namespace's quota.
const quotaCheck = "quota"
