// Package share derives the default quota of a namespace, which completes its own quota, from the limit max_share_percent and the
// cluster's capacity. The API sets a namespace's first default quota, and a controller on the leader
// keeps it up to date.
package share

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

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
	// interval spaces out the scans of all nodes.
	interval = time.Second
	// completingLevel is the feature level from which a default quota also applies next to a quota.
	completingLevel = 5
)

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
	for v := range view.Volumes(namespace) {
		if volumerules.PlaceOf(v).Pool == volumerules.LocalPool {
			q.DiskMib -= min(q.GetDiskMib()-1, volumerules.Footprint(v))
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

// First returns the entry that must precede new work under the caller's limits, or nil.
func First(view *state.View, namespace string, l *berthv1.Limits) *berthv1.DefaultQuotaSet {
	if ns := view.Namespace(namespace); l.GetMaxSharePercent() == 0 || ns == nil || ns.GetDefaultQuota() != nil {
		return nil
	}
	return &berthv1.DefaultQuotaSet{Namespace: namespace, Quota: capacitiesOf(view).quota(view, namespace, l)}
}

// outdated returns the changes that bring the default quotas up to date. One that would not change the effective quota
// is left until it does, so that a new node does not cause a write for every project.
func outdated(view *state.View) (changes []*berthv1.DefaultQuotaSet) {
	var pools capacities
	for ns := range view.Namespaces() {
		own := securitykind.Limits.Spec(view.Resource(securitykind.Limits.Ref("", ns.GetName())))
		if ns.GetDefaultQuota() == nil && own.GetMaxSharePercent() == 0 {
			continue
		}
		var want *berthv1.Quota
		if l := securitykind.TenantLimits(view.Resource, ns.GetName()); l.GetMaxSharePercent() != 0 {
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

// Controller returns the controller for one term.
func Controller(l controllers.Leader) *controller.Controller[struct{}] {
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
