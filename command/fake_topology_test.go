package command

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// GetNodeUsage adds the node g1, which has two cells and three GPUs, one of them unhealthy, and is
// mostly allocated.
func (f *fakeCluster) GetNodeUsage(_ context.Context, r *berthv1.GetNodeRequest) (*berthv1.NodeUsage, error) {
	if r.GetNodeId() != "g1" {
		n, err := f.node(r.GetNodeId())
		return &berthv1.NodeUsage{Node: n}, err
	}
	gpu := func(id string, cell int32, healthy bool, peer string) *berthv1.Device {
		d := &berthv1.Device{Id: id, Kind: "gpu", Model: "NVIDIA H100", Cell: cell, Healthy: healthy, ShareableMilli: 1000}
		if peer != "" {
			d.Links = []*berthv1.DeviceLink{{Peer: peer, Type: "nvlink", Lanes: 18}}
		}
		return d
	}
	unhealthy := gpu("gpu2", 1, false, "")
	unhealthy.HealthReason = "Xid 79: it has fallen off the bus"
	pages := []*berthv1.Hugepages{{SizeKib: 1 << 20, Count: 16}}
	n := &berthv1.Node{
		Id: "91000000-aaaa-4000-8000-000000000000", Name: "g1", Arch: "amd64", Status: berthv1.Node_ready,
		Hardware: &berthv1.Hardware{
			Sockets: 2, Devices: []*berthv1.Device{gpu("gpu0", 0, true, "gpu1"), gpu("gpu1", 0, true, "gpu0"), unhealthy},
			Cells: []*berthv1.Cell{
				{Id: 0, Cores: []string{"0,8", "1,9", "2,10", "3,11"}, ReservedCpus: "0", MemoryMib: 64 << 10, ReservedMemoryMib: 20 << 10, Hugepages: pages},
				{Id: 1, Socket: 1, Cores: []string{"4,12", "5,13", "6,14", "7,15"}, MemoryMib: 64 << 10},
			},
		},
	}
	alloc := func(id, job string, cells []*berthv1.CellGrant, devices ...*berthv1.DeviceGrant) *berthv1.Alloc {
		return &berthv1.Alloc{
			Id: id + "000000-aaaa-4000-8000-000000000000", Job: job, Group: "main", Status: berthv1.Alloc_running,
			Assignment: &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "server", Cells: cells, Devices: devices}}},
		}
	}
	held := []*berthv1.Alloc{
		alloc("a1", "inference", []*berthv1.CellGrant{
			{Cell: 0, Cpus: "1-3,9-11", MemoryMib: 16 << 10, Hugepages: []*berthv1.Hugepages{{SizeKib: 1 << 20, Count: 4}}},
		}, &berthv1.DeviceGrant{Kind: "gpu", Id: "gpu0", ShareMilli: 1000}),
		alloc("a2", "notebook", []*berthv1.CellGrant{{Cell: 1, CpuMilli: 1250, MemoryMib: 2 << 10}}, &berthv1.DeviceGrant{Kind: "gpu", Id: "gpu1", ShareMilli: 250}),
	}
	u := inspect.NodeUsage(n, held)
	u.Allocs = held
	return u, nil
}
