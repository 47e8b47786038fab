package fleet

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/fleet/clustercheck"
	"github.com/berthd/berth/server/internal/fleet/usage"
)

const (
	// restartGrace is how long an agent may take to restart.
	restartGrace = 5 * time.Minute
	// crashNotice is how long a kernel crash remains a problem.
	crashNotice = time.Hour
)

func (a *Service) health() feature.HealthSource {
	var totals usage.Cache
	return feature.HealthSource{Find: func(ctx context.Context, r *feature.Report) {
		for n := range r.View.Nodes("") {
			a.addNode(r, n)
		}
		for _, in := range a.incidents.All(r.View) {
			if s := in.GetState(); s == berthv1.Incident_stalled || s == berthv1.Incident_quarantined {
				r.Add(feature.Problem{
					Kind: "node", Name: in.GetNodeName(), Check: "incident", Summary: "needs an operator", Since: in.GetDetectTime().AsTime(),
					Cause:    strings.TrimSuffix(fmt.Sprintf("incident %d is %s: %s", in.GetId(), s, in.GetReason()), ": "),
					NextStep: fmt.Sprint("berth incident status ", in.GetId()),
				})
			}
		}
		if r.View.SchedulerConfig().GetPaused() {
			r.Add(feature.Problem{
				Kind: "cluster", Check: "scheduler", Summary: "places no work, and replaces none that fails", Cause: "an operator has paused the scheduler",
				NextStep: "berth operator scheduler set -paused=false",
			})
		}
		clustercheck.AddProblems(r)
		a.Capacity.AddProblems(ctx, r)
		addPools(r, totals.Report(r.View).Nodes)
	}}
}

func (a *Service) addNode(r *feature.Report, n *berthv1.Node) {
	if n.GetStatus() == berthv1.Node_asleep { // package power reports a host that does not wake
		return
	}
	silent := n.GetStatus() != berthv1.Node_ready && !n.IsMachine()
	maintained := n.GetHold().Counts() && strings.HasPrefix(n.GetHold().GetOwner(), berthv1.MaintenanceOwner)
	add := func(p feature.Problem) {
		p.Kind, p.Name, p.NextStep = "node", n.GetName(), cmp.Or(p.NextStep, "berth node status "+n.GetName())
		if n.Rack() != "" {
			p.Group = "rack " + n.Rack()
		}
		p.Settling = p.Settling || maintained || silent && p.Check != "down" // the other reports of a silent node are outdated
		r.Add(p)
	}
	if since := n.GetStatusTime().AsTime(); silent {
		add(feature.Problem{
			Check: "down", Summary: "is " + n.GetStatus().String(), Cause: cmp.Or(n.GetStatusReason(), "its agent is not connected"), Since: since,
			Critical: n.GetDrain().GetDoneTime() == nil, Settling: n.GetStatus() == berthv1.Node_initializing && r.Within(since, restartGrace),
			NextStep: "check that the host and its agent run and reach a server; if the host will not return, run berth node remove " + n.GetName(),
		})
	}
	for _, c := range n.GetConditions() {
		p := feature.Problem{
			Check: c.GetType(), Summary: "has the fault " + c.GetType(), Cause: c.GetMessage(),
			Critical: c.GetStopsPlacement() || c.GetType() == berthv1.ConditionUplinkDown || c.GetType() == berthv1.ConditionOVNUplinkDown,
		}
		if c.GetSince() != nil {
			p.Since = c.GetSince().AsTime()
		}
		if c.GetType() == berthv1.ConditionMemoryShortage {
			a.relief.Describe(r, n, &p)
		}
		if c.GetLatched() {
			p.NextStep = fmt.Sprintf("see berth node status %s, and then reboot it or run berth node clear %[1]s", n.GetName())
		}
		add(p)
	}
	for _, c := range n.GetUnknownConditions() {
		add(feature.Problem{Check: c.GetType(), Summary: "cannot run the check " + c.GetType(), Cause: c.GetMessage()})
	}
	if h := n.VMHost(); h.LacksKVM() {
		add(feature.Problem{Check: "kvm", Summary: "cannot run VMs, because KVM does not work", Cause: h.GetKvmProblem(), Critical: true, NextStep: h.Remedy()})
	}
	if why := n.VMHost().GetUserProblem(); why != "" {
		add(feature.Problem{Check: "vm-user", Summary: "cannot run VMs without root", Cause: why, Critical: true})
	}
	devices := n.GetHardware().GetDevices()
	if i := slices.IndexFunc(devices, func(d *berthv1.Device) bool { return !d.GetHealthy() }); i >= 0 {
		add(feature.Problem{Check: "devices", Summary: "has an unhealthy device", Cause: fmt.Sprintf("%s %s: %s", devices[i].GetKind(), devices[i].GetId(), devices[i].GetHealthReason())})
	}
	if c := n.GetCrashes(); len(c) > 0 && r.Within(c[0].GetTime().AsTime(), crashNotice) {
		add(feature.Problem{Check: "crash", Summary: "has had a kernel crash", Cause: c[0].GetTitle(), Since: c[0].GetTime().AsTime(), NextStep: "berth node crashes"})
	}
}

// addPools reports the node pools with little free CPU or memory. Machines and GPUs are meant to be fully allocated.
func addPools(r *feature.Report, nodes []*berthv1.NodeSummary) {
	type totals struct{ cpu, cpuUsed, memory, memoryUsed float64 }
	pools := map[string]totals{}
	for _, n := range nodes {
		if t := pools[n.GetPool()]; n.GetStatus() != berthv1.Node_down && !r.View.Node(n.GetId()).IsMachine() {
			pools[n.GetPool()] = totals{
				t.cpu + float64(n.GetCapacity().GetCpuMilli()), t.cpuUsed + float64(n.GetAllocated().GetCpuMilli()),
				t.memory + float64(n.GetCapacity().GetMemoryMib()), t.memoryUsed + float64(n.GetAllocated().GetMemoryMib()),
			}
		}
	}
	for name, t := range pools {
		p := feature.Problem{Kind: "node_pool", Name: name, NextStep: "add nodes, or find oversized jobs with berth top -A"}
		p.Check, p.Summary, p.Cause = "cpu", "has %d%% of its CPU allocated", fmt.Sprintf("%.1f of %.0f cores are free", max(t.cpu-t.cpuUsed, 0)/1000, t.cpu/1000)
		r.Full(p, t.cpuUsed, t.cpu)
		p.Check, p.Summary, p.Cause = "memory", "has %d%% of its memory allocated", fmt.Sprintf("%.1f of %.0f GiB are free", max(t.memory-t.memoryUsed, 0)/1024, t.memory/1024)
		r.Full(p, t.memoryUsed, t.memory)
	}
}
