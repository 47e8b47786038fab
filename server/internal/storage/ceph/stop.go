package ceph

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// drainWindow is how long after an operator's drain a host is expected to stop, and how long it is then expected to return.
const drainWindow = time.Hour

// StopRisk returns why Ceph cannot spare a node's host now, or "". A cluster with fewer than three copies
// never can, so it holds nothing up.
func (s *Service) StopRisk(ctx context.Context, node *berthv1.Node) string {
	view := s.h.Store.View()
	status := resource.CephStatus(view.Resource(ref))
	switch {
	case hostOn(status, node.GetId()) == nil || status.GetCopies() < resource.CephCopies:
		return ""
	case volumerules.Silent(node):
		return s.silentRisk(ctx, status, node)
	case s.restarting():
		return "Ceph is restarting a daemon after an upgrade"
	}
	for _, h := range status.GetHosts() { // Ceph does not know about a host that is about to stop
		if why := stopsFirst(time.Now(), view.Node(h.GetNodeId()), node); why != "" {
			return clip(fmt.Sprintf("node %s, which also runs Ceph, %s", h.GetName(), why))
		}
	}
	if _, err := s.send(ctx, node, hostTimeout, &berthv1.CephOrder{Fsid: status.GetFsid(), Action: &berthv1.CephOrder_CheckStop{CheckStop: true}}); err != nil {
		return clip("waiting for Ceph: " + err.Error())
	}
	return ""
}

// silentRisk is StopRisk for a host whose agent is silent. Only Ceph's explicit refusal holds up its repair.
func (s *Service) silentRisk(ctx context.Context, status *berthv1.CephStatus, node *berthv1.Node) string {
	view, order := s.h.Store.View(), &berthv1.CephOrder_CheckStopOf{CheckStopOf: hostOn(status, node.GetId())}
	i := slices.IndexFunc(status.GetHosts(), func(h *host) bool { return view.Node(h.GetNodeId()).GetStatus() == berthv1.Node_ready })
	if i < 0 {
		return ""
	}
	_, err := s.send(ctx, view.Node(status.GetHosts()[i].GetNodeId()), hostTimeout, &berthv1.CephOrder{Fsid: status.GetFsid(), Action: order})
	if problem.Is(err, problem.Conflict) {
		return clip("waiting for Ceph: " + err.Error())
	}
	return ""
}

// stopClaim returns since when a node's host is expected to stop, and why. The reason is empty if it is not.
func stopClaim(now time.Time, node *berthv1.Node) (since time.Time, why string) {
	hold, drain := node.GetHold(), node.GetDrain()
	switch {
	case hold.Counts():
		return hold.GetSince().AsTime(), "is held by " + hold.GetOwner()
	case drain != nil && !hold.GetDrained() && (drain.GetDoneTime() == nil || now.Sub(drain.GetDoneTime().AsTime()) < drainWindow):
		return drain.GetStartTime().AsTime(), "is drained, and may stop; if it will not, run berth node drain -disable " + node.GetName()
	}
	return since, ""
}

// stopsFirst returns why another host goes before a node's, or "". The earlier claim wins, so two hosts never wait for each other.
func stopsFirst(now time.Time, other, node *berthv1.Node) string {
	theirs, why := stopClaim(now, other)
	ours, claimed := stopClaim(now, node)
	if other.GetId() == node.GetId() || claimed != "" && (ours.Before(theirs) || ours.Equal(theirs) && node.GetId() < other.GetId()) {
		return ""
	}
	return why
}

// willReturn reports whether a node's host is expected back soon with its disks, if it is down. A maintenance or
// repair that has failed leaves the node to an operator, for an unknown time.
func willReturn(now time.Time, node *berthv1.Node) bool {
	switch hold := node.GetHold(); {
	case hold.GetAwaitsSuccessor():
		return false
	case hold.Counts() && (strings.HasPrefix(hold.GetOwner(), berthv1.MaintenanceOwner) || strings.HasPrefix(hold.GetOwner(), "incident/")):
		return true
	}
	// A host may stay drained for good, so it has the flag only while it is down.
	return node.GetDrain() != nil && !node.GetHold().GetDrained() && volumerules.Silent(node) && now.Sub(node.GetStatusTime().AsTime()) < drainWindow
}

// nooutHosts returns the hosts whose data stays in place while they are down, because they will return.
func nooutHosts(now time.Time, status *berthv1.CephStatus, node func(id string) *berthv1.Node) (names []string) {
	for _, h := range status.GetHosts() {
		if !h.GetRemoving() && willReturn(now, node(h.GetNodeId())) && slices.ContainsFunc(h.GetDisks(), hasRun) {
			names = append(names, h.GetName())
		}
	}
	return names
}
