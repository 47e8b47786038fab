package power

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// maxJoinFailures is the number of recent failures at which a pool stops borrowing, because its image is the likely cause.
const maxJoinFailures = 3

// expectedSuffix follows a machine's ID in the ID of the node that the simulations expect on it.
const expectedSuffix = "/host"

// pinnedConfig returns the system that a node_pool installs, with its images pinned.
func pinnedConfig(pool *berthv1.Resource) *berthv1.MetalConfig {
	config := &berthv1.MetalConfig{}
	resource.DecodeStored(pool.GetResolved(), config)
	return config
}

// mayBorrow reports whether the pool's limits allow another loan.
func (r *round) mayBorrow() bool {
	left := int(r.policy.GetBorrow().GetMaxMachines())
	for _, loan := range r.record.GetLoans() {
		if loan.GetPhase() != berthv1.MachineLoan_returning {
			left--
		}
	}
	return left > 0 && r.paused == "" && r.record.joinFailures(r.now) < maxJoinFailures
}

// borrowable returns the expected hosts of the machines that the pool may borrow now, smallest first.
func (r *round) borrowable() (hosts []*berthv1.Node) {
	if !r.mayBorrow() {
		return nil
	}
	config := pinnedConfig(r.resource)
	for m := range r.view.Machines("") {
		if r.isFree(m, config) {
			hosts = append(hosts, r.expectedHost(m.GetId()))
		}
	}
	size := func(n *berthv1.Node) (mib uint64) {
		for _, cell := range n.GetHardware().GetCells() {
			mib += cell.GetMemoryMib()
		}
		return mib
	}
	slices.SortStableFunc(hosts, func(a, b *berthv1.Node) int {
		return cmp.Or(cmp.Compare(len(a.GetHardware().GetDevices()), len(b.GetHardware().GetDevices())), cmp.Compare(size(a), size(b)))
	})
	return hosts
}

// isFree reports whether the pool may borrow a machine, and can install it.
func (r *round) isFree(m *berthv1.Machine, config *berthv1.MetalConfig) bool {
	b, n := r.policy.GetBorrow(), r.view.Node(m.GetId())
	if m.GetPhase() != berthv1.Machine_available || !inService(n) || n.GetAttributes()[berthv1.MachineUnavailableAttribute] != "" ||
		cmp.Or(n.GetPool(), "default") != b.GetMachinePool() || len(n.GetOperatorTaints()) > 0 || r.requests[m.GetId()] != "" ||
		r.record.failure(m.GetId(), r.now) != nil {
		return false
	}
	for named := range r.view.NodesByName(hostName(m)) {
		if !named.IsMachine() && named.GetStatus() != berthv1.Node_down {
			return false
		}
	}
	if slices.ContainsFunc(r.record.GetLoans(), func(l *berthv1.MachineLoan) bool { return l.GetMachineId() == m.GetId() }) {
		return false
	}
	if _, err := config.SelectRootDisk(m.GetInventory().GetDisks()); err != nil && config.GetImage() != "" {
		return false
	}
	image := r.view.ResolveImage(b.GetProject(), config.Payload())
	failed, err := scheduler.FailedConstraint(n, b.GetConstraints())
	return image != nil && (config.GetImage() == "" || cmp.Or(image.GetArch(), n.GetArch()) == n.GetArch()) && failed == "" && err == nil
}

func hostName(m *berthv1.Machine) string { return cmp.Or(m.GetSpec().GetHostNode(), m.GetName()) }

// expectedHost returns the node that a machine would be as a host of the pool, or nil if the machine is gone.
func (r *round) expectedHost(machineID string) *berthv1.Node { return r.guessHost(machineID, nil) }

// guessHost is expectedHost without the knowledge of one host. The hardware is the machine's. The drivers and
// attributes are those of a borrowed host, or else of another host of the pool.
func (r *round) guessHost(machineID string, except *berthv1.Node) *berthv1.Node {
	machine := r.view.Node(machineID)
	if machine == nil {
		return nil
	}
	like := &berthv1.Node{MinPort: 20000, MaxPort: 32000, FeatureLevel: berthv1.FeatureLevel(), Drivers: []*berthv1.DriverInfo{
		{Name: "exec", Healthy: true}, {Name: "container", Healthy: true}, {Name: "qemu", Healthy: true},
	}}
	for _, n := range r.hosts {
		if n != except && n.GetArch() == machine.GetArch() && r.record.loanOf(like) == nil {
			like = n
		}
	}
	n := &berthv1.Node{
		Id: machineID + expectedSuffix, Name: machine.GetName(), Status: berthv1.Node_ready, Pool: r.pool, Arch: machine.GetArch(),
		Hardware: machine.GetHardware(), Meta: r.policy.GetBorrow().GetConfig().GetJoin().GetMeta(), Attributes: map[string]string{},
		Drivers: like.GetDrivers(), StoragePools: like.GetStoragePools(), MinPort: like.GetMinPort(), MaxPort: like.GetMaxPort(), FeatureLevel: like.GetFeatureLevel(),
	}
	maps.Copy(n.Attributes, like.GetAttributes())
	maps.DeleteFunc(n.Attributes, func(key, _ string) bool { return strings.HasPrefix(key, "node.") })
	for key, value := range machine.GetAttributes() {
		if !strings.HasPrefix(key, "machine.") {
			n.Attributes[key] = value
		}
	}
	return n
}

// borrow records the loan of the machine behind an expected host. advanceLoan installs it.
func (r *round) borrow(ctx context.Context, expected *berthv1.Node, reason string) error {
	b, m := r.policy.GetBorrow(), r.view.Machine(strings.TrimSuffix(expected.GetId(), expectedSuffix))
	if !r.mayBorrow() {
		return nil
	}
	id := strings.ToLower(rand.Text())
	r.wakes++
	r.record.Loans = append(r.record.Loans, &berthv1.MachineLoan{
		Id: id, MachineId: m.GetId(), MachineName: hostName(m), Namespace: b.GetProject(), Job: "pool-host-" + id[:12], Since: timestamppb.New(r.now), Reason: reason,
	})
	return r.note(ctx, hostName(m), "borrow", reason)
}

// installJob returns the job that installs a borrowed machine. It preempts nothing, and cannot be preempted or drained,
// which would cut the power of a host that runs work.
func installJob(pool string, b *berthv1.PoolBorrowPolicy, config *berthv1.MetalConfig, loan *berthv1.MachineLoan) *berthv1.Job {
	config = proto.CloneOf(config)
	config.CloudInit, config.Join = cmp.Or(config.GetCloudInit(), &berthv1.MetalCloudInit{}), cmp.Or(config.GetJoin(), &berthv1.MetalJoin{})
	meta := map[string]string{fleetkind.LoanMeta: loan.GetId()}
	maps.Copy(meta, config.GetJoin().GetMeta())
	config.CloudInit.Hostname, config.Join.Pool, config.Join.Meta = loan.GetMachineName(), pool, meta
	return &berthv1.Job{Namespace: loan.GetNamespace(), Name: loan.GetJob(), NodePool: b.GetMachinePool(), Priority: 1, Groups: []*berthv1.Group{{
		Name:        "host",
		Disruption:  &berthv1.Disruption{MaxUnavailable: "0"},
		Constraints: []*berthv1.Constraint{{Attribute: berthv1.MachineAttribute, Operator: "=", Value: loan.GetMachineId()}},
		Tasks:       []*berthv1.Task{{Name: "os", Driver: berthv1.MetalDriver, Config: resource.Encode(config)}},
	}}}
}
