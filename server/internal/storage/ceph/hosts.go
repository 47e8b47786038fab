package ceph

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type (
	host = berthv1.CephHostStatus
	disk = berthv1.CephDiskStatus
)

func named[T interface{ GetName() string }](all []T, name string) (none T) {
	if i := slices.IndexFunc(all, func(item T) bool { return item.GetName() == name }); i >= 0 {
		return all[i]
	}
	return none
}

// hostOn returns the host that is bound to a node, or nil.
func hostOn(status *berthv1.CephStatus, nodeID string) *host {
	if i := slices.IndexFunc(status.GetHosts(), func(h *host) bool { return h.GetNodeId() == nodeID }); i >= 0 && nodeID != "" {
		return status.GetHosts()[i]
	}
	return nil
}

// followSpec adds the spec's hosts and disks to the status, and marks those that it has dropped. An OSD
// that the resource has never listed, as after the restore of an older state, is not dropped.
func followSpec(status *berthv1.CephStatus, spec *berthv1.Ceph) {
	for _, declared := range spec.GetHosts() {
		h := named(status.GetHosts(), declared.GetName())
		if h == nil {
			h = &host{Name: declared.GetName()}
			status.Hosts = append(status.Hosts, h)
		}
		for _, name := range declared.GetDisks() {
			if named(h.GetDisks(), name) == nil {
				h.Disks = append(h.Disks, &disk{Name: name, State: storagekind.DiskPending})
			}
		}
	}
	for _, h := range status.GetHosts() {
		declared := named(spec.GetHosts(), h.GetName())
		h.Removing = declared == nil
		for _, d := range h.GetDisks() {
			if slices.Contains(declared.GetDisks(), d.GetName()) {
				d.Undeclared = false // Removing stays set until Ceph uses the disk again
			} else if !d.GetUndeclared() || h.GetRemoving() {
				d.Removing, d.Undeclared = true, false
			}
		}
		h.Disks = slices.DeleteFunc(h.Disks, func(d *disk) bool { return d.GetRemoving() && d.GetUuid() == "" })
	}
	status.Hosts = slices.DeleteFunc(status.Hosts, func(h *host) bool { return h.GetRemoving() && h.GetNodeId() == "" })
	slices.SortFunc(status.Hosts, func(a, b *host) int { return cmp.Compare(a.GetName(), b.GetName()) })
}

// addressOf returns a node's IPv4 address in a network, or its own one if network is empty.
func addressOf(node *berthv1.Node, network string) (string, error) {
	candidates, subnet := []string{node.GetAddress()}, netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	if network != "" {
		candidates = append(candidates, node.GetHostAddresses()...)
		subnet, _ = netip.ParsePrefix(network) // validated
	}
	for _, text := range candidates {
		if ip, _ := netip.ParseAddr(text); subnet.Contains(ip) {
			return text, nil
		}
	}
	return "", fmt.Errorf("the node has no IPv4 address in %s", cmp.Or(network, "its configuration"))
}

// chooseMonitors assigns monitors to working hosts: one to start the cluster, and three once there are
// enough hosts. Two monitors would fail more often than one. usable reports whether a host has responded.
func chooseMonitors(status *berthv1.CephStatus, usable func(*host) bool) {
	var have, candidates []*host
	for _, h := range status.GetHosts() {
		if _, joined := status.GetMonitors()[h.GetName()]; joined {
			h.Monitor = true
		}
		switch {
		case h.GetRemoving():
		case h.GetMonitor():
			have = append(have, h)
		case usable(h):
			candidates = append(candidates, h)
		}
	}
	if !status.GetCreated() {
		if len(status.GetMonitors()) == 0 && len(candidates) > 0 {
			candidates[0].Monitor = true
			status.Monitors = map[string]string{candidates[0].GetName(): candidates[0].GetAddress()}
		}
		return
	}
	count, want := len(have), 1
	for name := range status.GetMonitors() {
		if named(status.GetHosts(), name) == nil { // a host that an older state does not know
			count++
		}
	}
	if count+len(candidates) >= 3 {
		want = 3
	}
	for ; count < want && len(candidates) > 0; count++ {
		i := max(0, slices.IndexFunc(candidates, func(h *host) bool { // prefer a rack without a monitor
			return !slices.ContainsFunc(have, func(other *host) bool { return other.GetRack() == h.GetRack() })
		}))
		candidates[i].Monitor, have = true, append(have, candidates[i])
		candidates = slices.Delete(candidates, i, i+1)
	}
}

// mergeHost updates a host's disks from its agent's report.
func mergeHost(h, report *host) {
	h.Problem, h.Version, h.Release, h.Outdated = clip(report.GetProblem()), report.GetVersion(), report.GetRelease(), report.GetOutdated()
	h.MetadataServerProblem = clip(report.GetMetadataServerProblem())
	if h.Gateway = report.GetGateway(); h.GetGateway() != nil {
		h.Gateway.Problem = clip(h.GetGateway().GetProblem())
	}
	h.Disks = slices.DeleteFunc(h.Disks, func(d *disk) bool {
		return (d.GetState() == storagekind.DiskRemoved || d.GetUndeclared()) && named(report.GetDisks(), d.GetName()).GetUuid() != d.GetUuid()
	})
	for _, r := range report.GetDisks() {
		d := named(h.GetDisks(), r.GetName())
		if d == nil {
			d = &disk{Name: r.GetName(), State: storagekind.DiskUnknown, Undeclared: true}
			h.Disks = append(h.Disks, d)
		}
		// A host that has lost an OSD's directory must not make the cluster lose track of the OSD.
		if d.Problem = clip(r.GetProblem()); d.GetUuid() == "" || d.GetUuid() == r.GetUuid() {
			d.Uuid, d.Osd, d.Smart, d.SmartReason = r.GetUuid(), r.GetOsd(), r.GetSmart(), r.GetSmartReason()
		}
	}
}

// wantedDisks returns the declared disks that a host may format, and the OSDs whose files it deletes.
func wantedDisks(h *host) (disks, removed []string) {
	for _, d := range h.GetDisks() {
		switch {
		case d.GetState() == storagekind.DiskRemoved:
			removed = append(removed, d.GetUuid())
		case !d.GetRemoving() && !d.GetUndeclared() && d.GetOsd() == "":
			disks = append(disks, d.GetName())
		}
	}
	return disks, removed
}

// adminOrder returns the changes that Ceph needs to match the status.
func adminOrder(status *berthv1.CephStatus, spec *berthv1.Ceph) *berthv1.CephAdminOrder {
	order, domains := &berthv1.CephAdminOrder{Racks: map[string]string{}}, map[string]bool{}
	if status.GetOsdMemoryMib() != spec.GetOsdMemoryMib() {
		order.OsdMemoryMib = spec.GetOsdMemoryMib()
	}
	joining := slices.ContainsFunc(status.GetHosts(), func(h *host) bool { return isJoining(status, h) })
	staying := slices.ContainsFunc(status.GetHosts(), func(h *host) bool { return h.GetMonitor() && !h.GetRemoving() })
	for _, h := range status.GetHosts() {
		stores, cleared := false, true
		for _, d := range h.GetDisks() {
			switch declared := slices.Contains(named(spec.GetHosts(), h.GetName()).GetDisks(), d.GetName()); {
			case d.GetState() == storagekind.DiskRemoved:
				continue
			case d.GetRemoving() && declared:
				order.RestoreOsds = append(order.RestoreOsds, d.GetUuid())
			case d.GetRemoving():
				order.RemoveOsds = append(order.RemoveOsds, d.GetUuid())
			case d.GetOsd() != "":
				stores = true
			}
			cleared = false
		}
		if stores && h.GetRack() != "" {
			domains["rack "+h.GetRack()] = true
		} else if stores {
			domains[h.GetName()] = true
		}
		if !cleared && h.GetRack() != "" {
			order.Racks[h.GetName()] = h.GetRack()
		}
		if h.GetRemoving() && cleared && (!h.GetMonitor() || staying && !joining) {
			order.RemoveHosts = append(order.RemoveHosts, h.GetName())
		}
	}
	order.RemainingHosts = uint32(len(domains))
	order.Copies = min(order.GetRemainingHosts(), storagekind.CephCopies)
	return order
}

// isJoining reports whether a host's monitor is not yet in Ceph's map.
func isJoining(status *berthv1.CephStatus, h *host) bool {
	return h.GetMonitor() && !h.GetRemoving() && status.GetMonitors()[h.GetName()] == ""
}

// mayFound reports whether a new cluster may start. A host that refuses its settings may belong to a cluster that
// should be adopted instead. So may a silent one, which then refuses later and loses nothing, so only a silent
// majority is awaited.
func mayFound(hosts, accepted, silent int) bool {
	return accepted > 0 && accepted+silent == hosts && silent <= accepted
}
