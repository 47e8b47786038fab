package power

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
	"github.com/berthd/berth/server/internal/metal"
)

// serialAttribute is the serial number that an agent reads from its host's firmware.
const serialAttribute = "machine.serial"

// findRequests returns the reasons for which hosts must be on regardless of their use, by node ID.
func (r *round) findRequests() map[string]string {
	requests, byName := map[string]string{}, map[string]string{}
	for reservation := range r.view.Reservations() {
		begins := scheduler.ReservationChange(reservation, r.now)
		soon := !begins.IsZero() && begins.Sub(r.now) <= r.policy.GetPower().GetWakeTimeout().AsDuration()
		if scheduler.ReservationHolds(reservation, r.now) || soon && !scheduler.ReservationOver(reservation, r.now) {
			for _, id := range reservation.GetNodeIds() {
				requests[id] = "reservation " + reservation.GetName() + " needs it"
			}
		}
	}
	for m := range r.view.Resources(fleetkind.Maintenance.Name, "") {
		status := fleetkind.MaintenanceStatus(m)
		reason := "maintenance " + m.GetName() + " needs it"
		for _, n := range status.GetActive() {
			requests[n.GetNodeId()] = reason
		}
		if status.GetState() == "running" && len(status.GetNext()) > 0 {
			byName[status.GetNext()[0]] = reason
		}
	}
	for _, name := range r.policy.GetPower().GetKeepOn() {
		byName[name] = "keep_on names it"
	}
	for _, n := range r.hosts {
		requests[n.GetId()] = cmp.Or(r.ownRequest(n), byName[n.GetName()], requests[n.GetId()])
	}
	return requests
}

// ownRequest returns a reason for a host to be on that follows from the host and the policy, or "".
func (r *round) ownRequest(n *berthv1.Node) string {
	off, expiry := n.GetHold().GetPower().GetOffTime(), r.view.NodeCertificate(n.GetId()).GetExpireTime()
	switch {
	case n.GetHold().GetPower() != nil && n.GetHold().GetOverridden() && (n.GetStatus() == berthv1.Node_ready || n.GetEligibility() == berthv1.Node_eligible):
		// A sleeping host that is made ineligible stays off, because an operator may be working on it.
		return "an operator has changed its drain or eligibility"
	case r.record.loanOf(n) != nil:
	case r.policy.GetPower() == nil:
		return "the pool has no power block"
	case len(r.view.Authority().GetRoots()) > 1:
		return "the CA is being rotated"
	case off != nil && expiry != nil && r.since(off) > -r.since(expiry): // half of the remaining lifetime has passed
		return "it must renew its certificate"
	}
	return ""
}

// obstacle returns why a host cannot be given up, as far as that needs no simulation, or "".
func (r *round) obstacle(n *berthv1.Node) string {
	ours := n.GetHold().GetPower() != nil
	switch f := r.record.failure(n.GetId(), r.now); {
	case n.GetStatus() != berthv1.Node_ready:
		return "it is " + n.GetStatus().String()
	case !ours && n.GetHold() != nil:
		return n.GetHold().GetOwner() + " holds it"
	case !ours && n.GetEligibility() != berthv1.Node_eligible:
		return "an operator has made it ineligible"
	case f != nil:
		return fmt.Sprintf("its %s has failed: %s", f.GetStep(), f.GetReason())
	}
	for _, check := range []func(*berthv1.Node) string{r.request, r.fault, r.role, r.machineObstacle, r.localData, r.fixedWork} {
		if why := check(n); why != "" {
			return why
		}
	}
	return ""
}

// objection returns why a held host must return to service instead of being given up, or "".
func (r *round) objection(n *berthv1.Node) string {
	return cmp.Or(n.GetHold().GetPower().GetReason(), r.paused, r.obstacle(n))
}

// fault returns a condition that keeps work off a host, or "". Sleep would hide it, and no work would wake the host.
func (r *round) fault(n *berthv1.Node) string {
	for _, c := range n.GetConditions() {
		if c.GetStopsPlacement() && r.record.loanOf(n) == nil {
			return "it has the condition " + c.GetType()
		}
	}
	return ""
}

func (r *round) request(n *berthv1.Node) string { return r.requests[n.GetId()] }

// role returns what a host does for the cluster, other than running allocations, or "".
func (r *round) role(n *berthv1.Node) string {
	for range r.view.MachinesOfConductor(n.GetId()) {
		return "it is the conductor of machines"
	}
	// The failure check omits servers that do not vote, and daemons that have already stopped.
	raft, err := r.raft()
	ceph := storagekind.CephStatus(r.view.Resource(storagekind.Ceph.Ref("", storagekind.Ceph.FixedName)))
	switch impacts := r.losses().Stop(n.GetId()); {
	case err != nil:
		return "the places of the servers are unknown"
	case len(upgradecheck.Voters(slices.Concat(raft.GetPeers(), raft.GetAbsent())).On(n)) > 0:
		return "it runs a server"
	case slices.ContainsFunc(ceph.GetHosts(), func(h *berthv1.CephHostStatus) bool { return h.GetNodeId() == n.GetId() }):
		return "it is a Ceph host"
	case len(impacts) > 0:
		return strings.TrimSuffix("without it, "+impacts[0].GetSummary()+": "+impacts[0].GetReason(), ": ")
	case len(n.GetAnnouncements()) > 0:
		return "it holds the address of a load balancer"
	case len(n.GetSites()) > 0:
		return "it runs a BGP speaker, a VPN or a NAT64 gateway"
	case r.gateways()[n.GetId()]:
		return "it is the gateway of a router"
	}
	return ""
}

func (r *round) machineObstacle(n *berthv1.Node) string {
	machines := r.machines[n.GetName()]
	namesakes := slices.DeleteFunc(slices.Collect(r.view.NodesByName(n.GetName())), func(other *berthv1.Node) bool {
		return other.IsMachine() || other.GetStatus() == berthv1.Node_down
	})
	switch loan := r.record.loanOf(n); {
	case loan != nil && loan.GetPhase() != berthv1.MachineLoan_joined:
		return "its loan is " + loan.GetPhase().String()
	case loan != nil && !belongsTo(r.view.Machine(loan.GetMachineId()), loan):
		return "its machine no longer belongs to the pool"
	case loan != nil:
		return metal.PowerObstacle(r.view.Machine(loan.GetMachineId()))
	case len(machines) == 0:
		return "no machine names it; run berth machine enroll with -adopt and -host-node"
	case len(machines) > 1 || len(namesakes) > 1:
		return "several machines or nodes have its name"
	case n.GetHold().GetPower() != nil && n.GetHold().GetPower().GetMachineId() != machines[0].GetId():
		return "another machine names it now"
	}
	return cmp.Or(mismatch(n, machines[0]), metal.PowerObstacle(machines[0]))
}

// mismatch returns evidence that a machine which names a host is that of another host, or "".
func mismatch(n *berthv1.Node, m *berthv1.Machine) string {
	own, inspected := strings.TrimSpace(n.GetAttributes()[serialAttribute]), strings.TrimSpace(m.GetInventory().GetSerial())
	switch installed := m.GetInstallation().GetNodeName(); {
	case own != "" && inspected != "" && own != inspected:
		return "machine " + m.GetName() + " names it, but has another serial number"
	case installed != "" && installed != n.GetName():
		return "machine " + m.GetName() + " names it, but was installed as " + installed
	}
	return ""
}

// localData returns what only a host stores, or "". A job that needs a host volume wakes the host, but a borrowed
// machine would lose it.
func (r *round) localData(n *berthv1.Node) string {
	for v := range r.view.VolumesOn(n.GetId()) {
		if v.GetType() != berthv1.VolumeHost || r.record.loanOf(n) != nil {
			return "it stores volume " + v.GetName()
		}
	}
	if len(n.GetRetainedDisks()) > 0 {
		return "it stores retained disks"
	}
	return ""
}

// fixedWork returns an allocation that a drain would wait for or interrupt, or "".
func (r *round) fixedWork(n *berthv1.Node) string {
	for a := range r.view.AllocsByNode(n.GetId()) {
		switch kind := r.view.Job(a.GetNamespace(), a.GetJob()).GetType(); {
		case a.Terminal() || !a.Wanted() || kind == berthv1.Job_system:
		case kind != berthv1.Job_service:
			return label(a) + " is a batch job"
		case isVM(r.view, a) && r.migrationFailed(a): // after further failures, the drain would restart it
			return "a live migration of " + label(a) + " has failed"
		}
	}
	return ""
}

func (r *round) migrationFailed(a *berthv1.Alloc) bool {
	for next := range r.view.AllocsByJob(a.GetNamespace(), a.GetJob()) {
		if next.GetIncoming() && next.Terminal() && next.GetPreviousAlloc() == a.GetId() {
			return true
		}
	}
	return false
}
