package projectpolicy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/usage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// allocsPerNode counts as a node's capacity for allocations.
	allocsPerNode = 1000
	// interval batches the changes, because a new node can change the quota of every project.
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
		pools.count(node, 1)
	}
	return pools
}

// count adds a node, which may be nil, or removes it if sign is -1.
func (c capacities) count(node *berthv1.Node, sign int) {
	if node == nil {
		return
	}
	q, totals := cmp.Or(c[node.GetPool()], &berthv1.Quota{DevicesMilli: map[string]uint64{}}), usage.CapacityOf(node.GetHardware())
	c[node.GetPool()] = q
	n := uint64(sign) // the sums wrap around
	q.CpuMilli += n * totals.GetCpuMilli()
	q.MemoryMib += n * totals.GetMemoryMib()
	q.DiskMib += n * node.GetHardware().GetDiskMib()
	q.Allocs += n * allocsPerNode
	for _, d := range node.GetHardware().GetDevices() {
		q.DevicesMilli[d.GetKind()] += n * 1000
		q.DevicesMilli["gpu"] += n * uint64(d.GetGpuMilli())
	}
	maps.DeleteFunc(q.DevicesMilli, func(_ string, milli uint64) bool { return milli == 0 })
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
	reserved := volumerules.PoolNamed(view, volumerules.LocalPool).Reserved(view.LocalFootprintMiB(namespace))
	q.DiskMib -= min(q.GetDiskMib()-1, reserved)
	for kind, n := range q.GetDevicesMilli() {
		q.DevicesMilli[kind] = ((n+999)/1000*percent + 99) / 100 * 1000 // whole devices, rounded up
	}
	if view.FeatureLevel() >= completingLevel {
		q.SharePercent = l.GetMaxSharePercent()
	}
	return q
}

// Shares returns a function that computes a project's default quota from the nodes and limits of a view. It returns
// nil for a project whose tenants have no max_share_percent.
func Shares(view *state.View) func(namespace string) *berthv1.Quota {
	pools := capacitiesOf(view)
	return func(namespace string) *berthv1.Quota {
		if l := securitykind.TenantLimits(view.Resource, namespace); l.GetMaxSharePercent() > 0 {
			return pools.quota(view, namespace, l)
		}
		return nil
	}
}

// FirstShare returns the entry that must precede a caller's new work, or nil.
func (p Policy) FirstShare(tenant bool) *berthv1.DefaultQuotaSet {
	ns, l := p.view.Namespace(p.namespace), p.Limits(tenant)
	if l.GetMaxSharePercent() == 0 || ns == nil || ns.GetDefaultQuota() != nil {
		return nil
	}
	return &berthv1.DefaultQuotaSet{Namespace: p.namespace, Quota: capacitiesOf(p.view).quota(p.view, p.namespace, l)}
}

// ShareController returns the controller of the default quotas for one term.
func ShareController(l controllers.Leader) *controller.Controller[struct{}] {
	var last time.Time
	var tracker shareTracker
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
			for _, change := range tracker.outdated(l.Store) {
				err := controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) {
					e.Fact = &berthv1.LogEntry_DefaultQuotaSet{DefaultQuotaSet: change}
				})
				if err != nil {
					tracker = shareTracker{}
					return 0, err
				}
			}
			return 0, nil
		},
	}
}
