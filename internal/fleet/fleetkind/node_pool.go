package fleetkind

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const maxVMCPURatio, maxVMMemoryRatio = 32, 4

// NodePool is the kind "node_pool". A pool exists as soon as an agent names it, and needs no resource.
var NodePool = &resource.Kind[*berthv1.NodePoolPolicy]{
	Info: resource.Info{
		Name: "node_pool", Description: "Overcommitment, shared directories and batch job limits of the nodes in the pool with the same name.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"node_pool"},
		ValidateName: validateNodePoolName,
	},
	Example: &berthv1.NodePoolPolicy{VmCpuRatio: 4, BestEffort: &berthv1.BestEffortPolicy{
		CpuPercent: 90, MemoryPercent: 80, Window: durationpb.New(5 * time.Minute), EvictAfter: durationpb.New(30 * time.Second),
		CachePercent: 30, MemoryBandwidthPercent: 30,
	}},
	Validate: validateNodePool,
	Columns: []resource.Column[*berthv1.NodePoolPolicy]{
		{Title: "vm cpu ratio", Value: func(p *berthv1.NodePoolPolicy) string { return fmt.Sprint(cmp.Or(p.GetVmCpuRatio(), 1)) }},
		{Title: "vm memory ratio", Value: func(p *berthv1.NodePoolPolicy) string { return fmt.Sprint(cmp.Or(p.GetVmMemoryRatio(), 1)) }},
		{Title: "best effort", Value: func(p *berthv1.NodePoolPolicy) string {
			if b := p.GetBestEffort(); b != nil {
				return fmt.Sprintf("cpu=%d%%,memory=%d%%", b.GetCpuPercent(), b.GetMemoryPercent())
			}
			return "off"
		}},
	},
}

// jobPoolName matches the pools that a job can name.
var jobPoolName = resource.Pattern(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`)

func validateNodePoolName(name string) error {
	switch {
	case name == "all":
		return problem.New(problem.Invalid, "name", `"all" is not a node pool`).WithRemedy("declare a node_pool for each pool")
	case !jobPoolName.MatchString(name):
		return problem.New(problem.Invalid, "name", "invalid node_pool name %.80q", name).
			WithRemedy("use at most 63 letters, digits, hyphens, underscores and dots, starting and ending with a letter or digit")
	}
	return nil
}

func validateNodePool(p *berthv1.NodePoolPolicy) error {
	if ratio := p.GetVmCpuRatio(); ratio != 0 && !(ratio >= 1 && ratio <= maxVMCPURatio) {
		return resource.Invalid("vm_cpu_ratio", "the ratio %v is not between 1 and %d", ratio, maxVMCPURatio).WithRemedy("use 4 to run four virtual CPUs per thread")
	}
	if ratio := p.GetVmMemoryRatio(); ratio != 0 && !(ratio >= 1 && ratio <= maxVMMemoryRatio) {
		return resource.Invalid("vm_memory_ratio", "the ratio %v is not between 1 and %d", ratio, maxVMMemoryRatio).
			WithRemedy("use 1.5 to reserve two thirds of each VM's memory")
	}
	if p.GetMergeVmMemory() && p.GetVmMemoryRatio() <= 1 {
		return resource.Invalid("merge_vm_memory", "only overcommitted VMs are merged").WithRemedy("set vm_memory_ratio above 1")
	}
	if err := validateGRES(p.GetGres()); err != nil {
		return err
	}
	if err := cmp.Or(validatePoolPower(p.GetPower()), validatePoolBorrow(p.GetBorrow())); err != nil {
		return err
	}
	within := func(field string, d *durationpb.Duration, longest time.Duration) error {
		if d != nil && (d.AsDuration() < time.Second || d.AsDuration() > longest) {
			return resource.Invalid("best_effort."+field, "%s is not between 1s and %gh", d.AsDuration(), longest.Hours())
		}
		return nil
	}
	return cmp.Or(within("window", p.GetBestEffort().GetWindow(), 24*time.Hour), within("evict_after", p.GetBestEffort().GetEvictAfter(), time.Hour),
		resource.CheckRunTimes(p.GetDefaultRunTime(), p.GetMaxRunTime()))
}

// PoolPolicy returns the policy of a node pool, or nil. get returns a stored resource, or nil.
func PoolPolicy(get func(*berthv1.ResourceRef) *berthv1.Resource, pool string) *berthv1.NodePoolPolicy {
	return NodePool.Spec(get(NodePool.Ref("", cmp.Or(pool, "default"))))
}

// MemoryRatio returns a node pool's vm_memory_ratio, or 1. It is cheaper than PoolPolicy, which decodes the whole spec.
func MemoryRatio(get func(*berthv1.ResourceRef) *berthv1.Resource, pool string) float64 {
	return max(get(NodePool.Ref("", cmp.Or(pool, "default"))).GetSpec().GetFields()["vm_memory_ratio"].GetNumberValue(), 1)
}
