package ceph

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// listWorkers is the number of agents that read their disks concurrently.
const listWorkers = 32

// ListHostDisks implements HostDiskService.
func (s *Service) ListHostDisks(ctx context.Context, q *berthv1.ListHostDisksRequest) (*berthv1.ListHostDisksResponse, error) {
	view := s.h.Store.View()
	var nodes []*berthv1.Node
	for _, name := range q.GetNodes() {
		node, err := rpc.FindNode(view, name)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, node)
	}
	if len(nodes) == 0 {
		nodes = slices.DeleteFunc(slices.Collect(view.Nodes("")), (*berthv1.Node).IsMachine)
	}
	slices.SortFunc(nodes, func(a, b *berthv1.Node) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
	nodes = slices.CompactFunc(nodes, func(a, b *berthv1.Node) bool { return a.GetId() == b.GetId() })
	hosts := make([]*berthv1.HostDisks, len(nodes))
	var group errgroup.Group
	group.SetLimit(listWorkers)
	for i, node := range nodes {
		group.Go(func() error {
			order := &berthv1.CephOrder{Action: &berthv1.CephOrder_ListDisks{ListDisks: true}}
			result, err := s.send(ctx, node, cephTimeout, order)
			if problem.Is(err, problem.Unavailable) { // the first call after a power cut of the agent's server finds a dead connection
				result, err = s.send(ctx, node, cephTimeout, order)
			}
			hosts[i] = cmp.Or(result.GetDisks(), &berthv1.HostDisks{})
			if hosts[i].NodeId, hosts[i].NodeName = node.GetId(), node.GetName(); err != nil {
				hosts[i].Problem = clip(err.Error())
			}
			return nil
		})
	}
	return &berthv1.ListHostDisksResponse{Hosts: hosts}, group.Wait()
}

// WipeHostDisk implements HostDiskService.
func (s *Service) WipeHostDisk(ctx context.Context, q *berthv1.WipeHostDiskRequest) (*berthv1.WipeHostDiskResponse, error) {
	view := s.h.Store.View()
	node, err := rpc.FindNode(view, q.GetNode())
	if err != nil {
		return nil, err
	}
	order := &berthv1.WipeOrder{Disk: q.GetDisk(), Content: q.GetContent()}
	for _, h := range storagekind.CephStatus(view.Resource(ref)).GetHosts() {
		for _, d := range h.GetDisks() {
			order.ProtectedOsds = append(order.ProtectedOsds, d.GetUuid())
		}
	}
	if _, err := s.send(ctx, node, cephTimeout, &berthv1.CephOrder{Action: &berthv1.CephOrder_Wipe{Wipe: order}}); err != nil {
		return nil, err
	}
	return &berthv1.WipeHostDiskResponse{}, nil
}
