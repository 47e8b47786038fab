package feature

import (
	"iter"
	"maps"
	"net"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// LossSource finds what a feature loses with some hosts. It reads only the state, so it also works on a snapshot.
type LossSource struct {
	// Owners lists the kinds of resources whose jobs' instances the source reports, instead of the placement check.
	Owners []string
	// Prepare does the work that all losses of a state share. The function that it returns runs once for each
	// host and rack, so its cost should depend only on the size of the loss.
	Prepare func(*state.View) func(*Loss)
}

// Loss is the simultaneous failure of some hosts, and collects its impacts.
type Loss struct {
	// Nodes and Servers fail. They omit those that have stopped already.
	Nodes   []*berthv1.Node
	Servers []*berthv1.RaftPeer
	// Stopped has the IDs of the nodes and servers that have stopped already.
	Stopped map[string]bool
	// Instances has the allocations that should come back, by ID. The value is the cause that prevents it, or "".
	// It is nil if the hosts' work has been moved away, so that only their daemons are in question.
	Instances map[string]string
	Impacts   []*berthv1.FailureImpact
}

// Add adds an impact. One with a namespace is shown to that namespace's users, and so is the summary of one with
// dependent namespaces.
func (l *Loss) Add(impact *berthv1.FailureImpact) { l.Impacts = append(l.Impacts, impact) }

// Includes reports whether the node or server with an ID fails.
func (l *Loss) Includes(id string) bool {
	return slices.ContainsFunc(l.Nodes, func(n *berthv1.Node) bool { return n.GetId() == id }) ||
		slices.ContainsFunc(l.Servers, func(p *berthv1.RaftPeer) bool { return p.GetId() == id })
}

// Spares reports whether the node or server with an ID still runs afterwards.
func (l *Loss) Spares(id string) bool { return !l.Stopped[id] && !l.Includes(id) }

// Reaches reports whether an address, with or without a port, belongs to one of the nodes. A DNS name does if its
// first label is the node's name.
func (l *Loss) Reaches(address string) bool {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	address = strings.Trim(address, "[]")
	label, _, _ := strings.Cut(address, ".")
	if net.ParseIP(address) != nil {
		label = address
	}
	return address != "" && slices.ContainsFunc(l.Nodes, func(n *berthv1.Node) bool {
		return address == n.GetAddress() || slices.Contains(n.GetHostAddresses(), address) || address == n.GetName() || label == n.GetName()
	})
}

// NamespacesOf returns the sorted namespaces of the items that match.
func NamespacesOf[T interface{ GetNamespace() string }](items iter.Seq[T], match func(T) bool) []string {
	found := map[string]bool{}
	for item := range items {
		if !found[item.GetNamespace()] && match(item) {
			found[item.GetNamespace()] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// Sample is the work of which the failure check counts the copies that still fit.
type Sample struct {
	Job *berthv1.Job
	// Size and Notes are as in berthv1.Headroom.
	Size  string
	Notes []string
	// Space is nil unless storage that the job does not describe limits the copies.
	Space *SampleSpace
}

// SampleSpace is the number of copies for which there is storage, with the human-readable limit.
type SampleSpace struct {
	Copies int
	Limit  string
}
