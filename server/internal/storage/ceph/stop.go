package ceph

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// drainWindow is how long after an operator's drain a host is expected to stop, and how long it is then expected to return.
	drainWindow = time.Hour
	// askTimeout limits a question to Ceph through one host, and maxAsked is the number of hosts that are tried.
	askTimeout = time.Minute
	maxAsked   = 3
)

// StopRisk returns why Ceph cannot spare a node's host now, or "". A cluster with fewer than three copies
// never can, so it holds nothing up.
// Maintenances, remediations and drains call it. A BMC fence does not, and sets no noout flag.
func (s *Service) StopRisk(ctx context.Context, node *berthv1.Node) string {
	status := storagekind.CephStatus(s.h.Store.View().Resource(ref))
	if hostOn(status, node.GetId()) == nil || status.GetCopies() < storagekind.CephCopies {
		return ""
	}
	s.stops.Lock()
	defer s.stops.Unlock()
	view := s.h.Store.View()
	var nodes []*berthv1.Node
	for _, h := range status.GetHosts() {
		nodes = append(nodes, view.Node(h.GetNodeId()))
	}
	return clip(s.stops.risk(time.Now(), node, nodes, func(n *berthv1.Node) (*berthv1.CephStopCheck, error) {
		restarting := s.restarting() // Ceph's answer may not reflect the restart
		check, err := s.askStop(ctx, view, status, hostOn(status, n.GetId()))
		if restarting && err == nil && !check.GetIdle() && n.GetId() == node.GetId() {
			check.Refusal = "Ceph is restarting a daemon after an upgrade"
		}
		return check, err
	}))
}

// askStop asks Ceph whether it can spare a host. That host is asked last, because its fault may be the reason for the stop.
func (s *Service) askStop(ctx context.Context, view *state.View, status *berthv1.CephStatus, target *host) (*berthv1.CephStopCheck, error) {
	var working, faulty []*host
	for _, h := range status.GetHosts() {
		switch {
		case h == target || view.Node(h.GetNodeId()).GetStatus() != berthv1.Node_ready:
		case slices.ContainsFunc(h.GetDisks(), func(d *disk) bool { return d.GetState() == storagekind.DiskUp }):
			working = append(working, h)
		default:
			faulty = append(faulty, h)
		}
	}
	order, hosts := &berthv1.CephOrder{Fsid: status.GetFsid(), Action: &berthv1.CephOrder_CheckStopOf{CheckStopOf: target}}, slices.Concat(working, faulty, []*host{target})
	var first error
	for _, h := range hosts[:min(len(hosts), maxAsked)] {
		result, err := s.send(ctx, view.Node(h.GetNodeId()), askTimeout, order)
		if result.GetStop() != nil {
			return result.GetStop(), nil
		}
		first = cmp.Or(first, err)
	}
	return nil, cmp.Or(first, errors.New("the agents sent no answer"))
}

// stopQueue orders the hosts that are about to stop, of which Ceph knows nothing.
type stopQueue struct {
	sync.Mutex
	// front is the node that has last been allowed to stop ahead of an earlier claim. It stays ahead while it has the claim of frontSince.
	front      string
	frontSince time.Time
}

// risk returns why a node's host must not stop now, or "". nodes are those of all hosts.
func (q *stopQueue) risk(now time.Time, node *berthv1.Node, nodes []*berthv1.Node, ask func(*berthv1.Node) (*berthv1.CephStopCheck, error)) string {
	switch check, err := ask(node); {
	case err != nil && !node.Silent():
		return "Ceph does not respond: " + err.Error()
	case err != nil || check.GetIdle():
		return ""
	case check.GetRefusal() != "":
		return check.GetRefusal()
	}
	overtakes := false
	for _, other := range nodes {
		why := q.stopsFirst(now, other, node)
		if why == "" {
			continue
		}
		// A host that Ceph cannot spare may be waiting for this one's repair, and Ceph already does without an idle one.
		if check, _ := ask(other); !check.GetIdle() && check.GetRefusal() == "" {
			return fmt.Sprintf("node %s, which also runs Ceph, %s", other.GetName(), why)
		}
		overtakes = true
	}
	if since, claimed := stopClaim(now, node); overtakes && claimed != "" {
		q.front, q.frontSince = node.GetId(), since
	}
	return ""
}

// stopsFirst returns why another host goes before a node's, or "". The earlier claim wins, so two hosts never wait for each other.
func (q *stopQueue) stopsFirst(now time.Time, other, node *berthv1.Node) string {
	claim := func(n *berthv1.Node) (time.Time, string) {
		since, why := stopClaim(now, n)
		if n.GetId() == q.front && since.Equal(q.frontSince) {
			since = time.Time{}
		}
		return since, why
	}
	theirs, why := claim(other)
	ours, claimed := claim(node)
	if other.GetId() == node.GetId() || claimed != "" && (ours.Before(theirs) || ours.Equal(theirs) && node.GetId() < other.GetId()) {
		return ""
	}
	return why
}

// mayStopHost reports whether a hold is that of a maintenance or a repair in progress.
func mayStopHost(hold *berthv1.NodeHold) bool {
	return hold.Counts() && (strings.HasPrefix(hold.GetOwner(), berthv1.MaintenanceOwner) || strings.HasPrefix(hold.GetOwner(), "incident/"))
}

// stopClaim returns since when a node's host is expected to stop, and why. The reason is empty if it is not.
func stopClaim(now time.Time, node *berthv1.Node) (since time.Time, why string) {
	switch hold, done := node.GetHold(), node.GetDrain().GetDoneTime(); {
	case mayStopHost(hold):
		return hold.GetSince().AsTime(), "is held by " + hold.GetOwner()
	case done != nil && !hold.GetDrained() && now.Sub(done.AsTime()) < drainWindow:
		return done.AsTime(), "is drained, and may stop; if it will not, run berth node drain -disable " + node.GetName()
	}
	return since, ""
}

// willReturn reports whether a node's host is expected back soon with its disks, if it is down. A maintenance or
// repair that has failed leaves the node to an operator, for an unknown time.
func willReturn(now time.Time, node *berthv1.Node) bool {
	switch hold := node.GetHold(); {
	case hold.GetAwaitsSuccessor():
		return false
	case mayStopHost(hold):
		return true
	}
	// A host may stay drained permanently, so it has the flag only while it is down.
	return node.GetDrain() != nil && !node.GetHold().GetDrained() && node.Silent() && now.Sub(node.GetStatusTime().AsTime()) < drainWindow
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
