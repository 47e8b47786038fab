package projectpolicy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/usage"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// allocsPerNode counts as a node's capacity for allocations.
	allocsPerNode = 1000
	// interval spaces out the scans of all nodes.
	interval = time.Second
	// completingLevel is the feature level from which a default quota also applies next to a quota.
	completingLevel = 5
)

// A namespace's default quota is a share of the cluster's capacity, by the limit max_share_percent. The API sets the
// first one, and a controller on the leader keeps it up to date.

// capacities is the capacity of each node pool. It includes nodes that are down, so that an outage
// does not also lower quotas.
type capacities map[string]*berthv1.Quota

func capacitiesOf(view *state.View) capacities {
	pools := capacities{}
	for node := range view.Nodes("") {
		q, totals := cmp.Or(pools[node.GetPool()], &berthv1.Quota{DevicesMilli: map[string]uint64{}}), usage.CapacityOf(node.GetHardware())
		pools[node.GetPool()] = q
		q.CpuMilli += totals.GetCpuMilli()
		q.MemoryMib += totals.GetMemoryMib()
		q.DiskMib += node.GetHardware().GetDiskMib()
		q.Allocs += allocsPerNode
		for _, d := range node.GetHardware().GetDevices() {
			if q.DevicesMilli[d.GetKind()] += 1000; d.GetGpuMilli() > 0 {
				q.DevicesMilli["gpu"] += uint64(d.GetGpuMilli())
			}
		}
	}
	return pools
}

// quota returns the share of the node pools that the limits allow. Volumes on the nodes' own disks
// use up part of it.
func (c capacities) quota(view *state.View, namespace string, l *berthv1.Limits) *berthv1.Quota {
	q := &berthv1.Quota{DevicesMilli: map[string]uint64{}}
	for pool, capacity := range c {
		if allowed := l.GetNodePools(); len(allowed) > 0 && !slices.Contains(allowed, "all") && !slices.Contains(allowed, pool) {
			continue
		}
		q.CpuMilli += capacity.GetCpuMilli()
		q.MemoryMib += capacity.GetMemoryMib()
		q.DiskMib += capacity.GetDiskMib()
		q.Allocs += capacity.GetAllocs()
		for kind, n := range capacity.GetDevicesMilli() {
			q.DevicesMilli[kind] += n
		}
	}
	percent := uint64(l.GetMaxSharePercent())
	for _, amount := range []*uint64{&q.CpuMilli, &q.MemoryMib, &q.DiskMib, &q.Allocs} {
		*amount = max(1, *amount*percent/100) // 0 would be unlimited
	}
	local := volumerules.PoolNamed(view, volumerules.LocalPool)
	for v := range view.Volumes(namespace) {
		if volumerules.PlaceOf(v).Pool == volumerules.LocalPool {
			q.DiskMib -= min(q.GetDiskMib()-1, local.Reserved(footprint.Of(v))) // a directory reserves nothing
		}
	}
	for kind, n := range q.GetDevicesMilli() {
		q.DevicesMilli[kind] = ((n+999)/1000*percent + 99) / 100 * 1000 // whole devices, rounded up
	}
	if view.FeatureLevel() >= completingLevel {
		q.SharePercent = l.GetMaxSharePercent()
	}
	return q
}

// FirstShare returns the entry that must precede a caller's new work, or nil.
func (p Policy) FirstShare(tenant bool) *berthv1.DefaultQuotaSet {
	ns, l := p.view.Namespace(p.namespace), p.Limits(tenant)
	if l.GetMaxSharePercent() == 0 || ns == nil || ns.GetDefaultQuota() != nil {
		return nil
	}
	return &berthv1.DefaultQuotaSet{Namespace: p.namespace, Quota: capacitiesOf(p.view).quota(p.view, p.namespace, l)}
}

// outdated returns the changes that bring the default quotas up to date. One that would not change the effective quota
// is left until it does, so that a new node does not cause a write for every project.
func outdated(view *state.View) (changes []*berthv1.DefaultQuotaSet) {
	var pools capacities
	for ns := range view.Namespaces() {
		policy := Of(view, ns.GetName())
		if ns.GetDefaultQuota() == nil && policy.Limits(Operator).GetMaxSharePercent() == 0 {
			continue
		}
		var want *berthv1.Quota
		if l := policy.Limits(Tenant); l.GetMaxSharePercent() != 0 {
			if pools == nil {
				pools = capacitiesOf(view)
			}
			want = pools.quota(view, ns.GetName(), l)
		}
		next := &berthv1.Namespace{Quota: ns.GetQuota(), DefaultQuota: want}
		if ns.GetDefaultQuota() == nil || want.GetSharePercent() != ns.GetDefaultQuota().GetSharePercent() || !proto.Equal(next.EffectiveQuota(), ns.EffectiveQuota()) {
			changes = append(changes, &berthv1.DefaultQuotaSet{Namespace: ns.GetName(), Quota: want})
		}
	}
	return changes
}

// ShareController returns the controller of the default quotas for one term.
func ShareController(l controllers.Leader) *controller.Controller[struct{}] {
	var last time.Time
	return &controller.Controller[struct{}]{
		Name: "default-quotas", Log: l.Log,
		Sources: []controller.Source[struct{}]{
			controllers.OnChange(l.Store, state.TableNodes), controllers.OnChange(l.Store, state.TableNamespaces),
			controllers.OnChange(l.Store, state.TableResources), controllers.OnChange(l.Store, state.TableVolumes),
		},
		Reconcile: func(ctx context.Context, _ struct{}) (time.Duration, error) {
			if wait := time.Until(last.Add(interval)); wait > 0 {
				return wait, nil
			}
			last = time.Now()
			for _, change := range outdated(l.Store.View()) {
				err := controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
					e.Fact = &berthv1.LogEntry_DefaultQuotaSet{DefaultQuotaSet: change}
				})
				if err != nil {
					return 0, err
				}
			}
			return 0, nil
		},
	}
}
