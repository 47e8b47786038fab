package slurm

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/runas"
)

// featuresKey is the key of the node meta that --constraint selects by.
const featuresKey = "features"

// describeNode returns a node's size, or nil if it cannot run Slurm jobs.
func describeNode(n *berthv1.Node) *berthv1.SlurmNode {
	machine, err := scheduler.MachineOf(n)
	if err != nil || n.IsMachine() {
		return nil
	}
	d := &berthv1.SlurmNode{Name: n.GetName(), Partition: poolOf(n)}
	d.Features = strings.FieldsFunc(n.GetMeta()[featuresKey], func(r rune) bool { return r == ',' || r == ' ' })
	for i := range machine.Cells {
		d.Cpus += uint32(machine.Cells[i].Threads)
		d.MemoryMib += machine.Cells[i].MemoryMiB
	}
	for _, device := range n.GetHardware().GetDevices() {
		if device.GetKind() == "gpu" {
			d.Gpus, d.GpuModel = d.GetGpus()+1, device.GetModel()
		}
	}
	return d
}

func poolOf(n *berthv1.Node) string { return cmp.Or(n.GetPool(), "default") }

// ListSlurmPartitions implements berthv1.SlurmServiceServer.
func (s *Service) ListSlurmPartitions(ctx context.Context, _ *berthv1.ListSlurmPartitionsRequest) (*berthv1.ListSlurmPartitionsResponse, error) {
	view, resp := s.Store.View(), &berthv1.ListSlurmPartitionsResponse{}
	for n := range view.Nodes("") {
		d := describeNode(n)
		if d == nil || len(runas.SharedDirectories(view, poolOf(n))) == 0 && !runas.Anonymous(ctx) {
			continue
		}
		var use scheduler.Use
		for row := range view.AllocRowsByNode(n.GetId()) {
			if row.HoldsGrant() {
				use.Add(scheduler.UseOf(row.Assignment()))
			}
		}
		d.AllocatedCpus = uint32((use.CPUMilli + 999) / 1000)
		d.AllocatedGpus, d.AllocatedMemoryMib = min(uint32((use.DevicesMilli["gpu"]+999)/1000), d.GetGpus()), use.MemoryMiB
		d.State = nodeState(n, d)
		d.Reason = nodeReason(n, d.GetState(), rpc.PermissionsOf(ctx).Holds(acl.ClusterRead, ""))
		policy := fleetkind.PoolPolicy(view.Resource, poolOf(n))
		d.DefaultTime, d.MaxTime = cmp.Or(policy.GetDefaultRunTime(), policy.GetMaxRunTime()), policy.GetMaxRunTime()
		resp.Nodes = append(resp.Nodes, d)
	}
	slices.SortFunc(resp.Nodes, func(a, b *berthv1.SlurmNode) int {
		return cmp.Or(cmp.Compare(a.GetPartition(), b.GetPartition()), cmp.Compare(len(a.GetName()), len(b.GetName())), cmp.Compare(a.GetName(), b.GetName()))
	})
	return resp, nil
}

func nodeState(n *berthv1.Node, d *berthv1.SlurmNode) string {
	closed := n.GetEligibility() == berthv1.Node_ineligible || n.GetDrain() != nil || n.GetHold() != nil
	switch {
	case n.GetStatus() == berthv1.Node_asleep && n.GetHold().GetPower().GetPhase() != berthv1.HostPower_failed:
		return "idle" // a job wakes it
	case n.GetStatus() != berthv1.Node_ready:
		return "down"
	case closed && d.GetAllocatedCpus() > 0:
		return "draining"
	case closed:
		return "drained"
	case d.GetAllocatedCpus() == 0:
		return "idle"
	case d.GetAllocatedCpus() < d.GetCpus():
		return "mixed"
	}
	return "allocated"
}

// nodeReason returns why a node takes no jobs. Only those who may read the node see an operator's text.
func nodeReason(n *berthv1.Node, state string, mayRead bool) string {
	switch {
	case state == "down":
		return "Not responding"
	case state != "draining" && state != "drained":
		return ""
	case mayRead && n.GetDrain().GetReason() != "":
		return n.GetDrain().GetReason()
	}
	return "Closed to new jobs"
}
