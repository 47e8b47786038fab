// Package ceph is the server's part of the Ceph cluster that Berth runs on its hosts' disks: the
// controllers of the kinds "ceph" and "bucket", CephService and HostDiskService.
//
// Servers run no Ceph program. The leader sends each host its settings, and has one host change and
// read the cluster. A decision, such as the cluster's ID or a host's monitor, is committed in the
// status before any host acts on it.
package ceph

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// An order that runs Ceph's commands has cephTimeout, and one that only uses files has hostTimeout.
	cephTimeout = 5 * time.Minute
	hostTimeout = 30 * time.Second
)

var ref = storagekind.Ceph.Ref("", storagekind.Ceph.FixedName)

// Service is the feature.
type Service struct {
	berthv1.UnimplementedHostDiskServiceServer
	berthv1.UnimplementedCephServiceServer
	h *feature.Host
	// latest is Ceph's last report in this term, with the estimates. It is nil while Ceph does not respond.
	latest atomic.Pointer[berthv1.CephReport]
	// restartEnds is when Ceph will have noticed the latest restart of an upgrade.
	restartEnds atomic.Pointer[time.Time]
	stops       stopQueue
}

// New returns the feature, and starts nothing.
func New(h *feature.Host) *Service { return &Service{h: h} }

// Feature declares the feature.
func (s *Service) Feature() feature.Feature {
	return feature.Feature{
		Health: s.health(),

		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterHostDiskServiceServer(r, s)
			berthv1.RegisterCephServiceServer(r, s)
		},
		Loops: map[string]func(context.Context){"ceph": s.run, "buckets": s.runBuckets},
		Kinds: map[string]feature.KindRules{storagekind.Ceph.Name: {Admit: admitRacks}, storagekind.Bucket.Name: {AdmitDeletion: s.admitBucketDeletion}},
		LeaderMetrics: func(view *state.View, mayRead func(string) bool) []prometheus.Collector {
			return []prometheus.Collector{collector{view, s.latest.Load().GetFigures(), mayRead}}
		},
	}
}

func (s *Service) run(ctx context.Context) {
	l := &leader{Service: s, began: time.Now()}
	defer s.latest.Store(nil)
	c := controllers.ForKind[*berthv1.Ceph]{Kind: storagekind.Ceph, Name: storagekind.Ceph.Name, Apply: l.apply, Cleanup: s.cleanup}.Controller(s.h.Leader())
	// The status follows the nodes, and the pools, shared volumes and buckets that use the cluster.
	c.Sources = append(c.Sources, controllers.FeedOf(s.h.Store, storagekind.Ceph.Name, []state.Table{state.TableNodes, state.TableResources, state.TableVolumes},
		func(c *state.Change, add func(controller.Key)) {
			before, _ := c.Before().(*berthv1.Node)
			after, _ := c.Item().(*berthv1.Node)
			old, _ := c.Before().(*berthv1.Resource)
			r, _ := c.Item().(*berthv1.Resource)
			deleted := (old.GetKind() == storagekind.StoragePool.Name || old.GetKind() == storagekind.Bucket.Name) && s.h.Store.View().Resource(old.Ref()) == nil
			v, _ := c.Item().(*berthv1.Volume)
			was, _ := c.Before().(*berthv1.Volume)
			if before.GetStatus() != after.GetStatus() || willReturn(time.Now(), before) != willReturn(time.Now(), after) || before.Rack() != after.Rack() ||
				was == nil && v.GetSpec().GetShared() || deleted || old == nil && r.GetKind() == storagekind.Bucket.Name {
				add(controller.Key{Name: ref.GetName()})
			}
		}))
	c.Run(ctx)
}

// send has a node's agent perform an order. node may be nil.
func (s *Service) send(ctx context.Context, node *berthv1.Node, timeout time.Duration, order *berthv1.CephOrder) (result *berthv1.CephResult, _ error) {
	switch {
	case node == nil:
		return nil, problem.New(problem.NotFound, "", "its node was removed")
	case node.GetStatus() != berthv1.Node_ready:
		return nil, problem.New(problem.Conflict, "", "the node is %s", node.GetStatus())
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, problem.New(problem.Timeout, "", "the agent did not respond within %v", timeout))
	defer cancel()
	err := s.h.Order(ctx, node.GetId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Ceph{Ceph: order}}, func(f *berthv1.StreamFrame) error {
		result = f.GetCeph()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(result)
}

// clip shortens a message for the status.
func clip(text string) string { return string([]rune(fmt.Sprintf("%.250s", text))) }
