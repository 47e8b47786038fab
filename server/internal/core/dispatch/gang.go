package dispatch

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/berthd/berth/internal/network/nodenet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxRoster is the size of the largest gang whose members are all listed. Every member gets the
// list, so its cost grows with the square of the size.
const maxRoster = 8192

// seat identifies a member of a gang by the position of its group in the gang, and its index.
type seat struct {
	group int
	index uint32
}

func (a seat) compare(b seat) int {
	return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.index, b.index))
}

// roster returns the roster for an allocation on the agent's node. sent is the roster that the
// agent has, or nil. The members of an attempt never change, and an allocation that has terminated
// needs no update.
func (f *follower) roster(view *state.View, allocID string, sent *berthv1.GangRoster) *berthv1.GangRoster {
	if own := view.AllocRow(allocID); sent != nil && own.Exists() {
		job := view.JobVersion(own.Namespace(), own.Job(), own.JobVersion())
		if own.Terminal() || job.RestartsTogether(job.GroupNamed(own.Group())) {
			return sent
		}
	}
	return gangRoster(view, f.s.nodeID, allocID)
}

// gangRoster describes the gang of an allocation. It returns nil unless the allocation is on the
// given node.
func gangRoster(view *state.View, nodeID, allocID string) *berthv1.GangRoster {
	own := view.AllocRow(allocID)
	if !own.Exists() || own.NodeID() != nodeID {
		return nil
	}
	job := view.JobVersion(own.Namespace(), own.Job(), own.JobVersion())
	spec := job.GroupNamed(own.Group())
	if spec == nil {
		return nil
	}
	groups, together := job.GangOf(spec), job.RestartsTogether(spec)
	positions := make(map[string]int, len(groups))
	for i, g := range groups {
		positions[g.GetName()] = i
	}
	// The members of an attempt are placed together. In other gangs they are replaced one by one.
	members := map[seat]state.AllocRow{}
	for row := range view.AllocRowsByJob(own.Namespace(), own.Job()) {
		group, ok := positions[row.Group()]
		if !ok || row.CreateRevision() != own.CreateRevision() && (together || int64(row.Index()) >= int64(scheduler.GroupCount(groups[group]))) {
			continue
		}
		at := seat{group, row.Index()}
		if other, taken := members[at]; !taken || other.CreateRevision() < row.CreateRevision() {
			members[at] = *row
		}
	}
	ownSeat := seat{positions[own.Group()], own.Index()}
	seats := slices.SortedFunc(maps.Keys(members), seat.compare)
	roster := &berthv1.GangRoster{Rank: uint32(slices.Index(seats, ownSeat)), Size: uint32(len(seats))}
	// A member that a release up to feature level 4 has placed has no tunnel.
	tunneled := job.TunnelsGang(spec) && len(seats) <= maxRoster && !slices.ContainsFunc(seats, func(at seat) bool {
		row := members[at]
		return grantNamed(&row, berthv1.TunnelPort) == nil
	})
	if len(seats) > maxRoster {
		seats = seats[:1]
	}
	for _, at := range seats {
		row := members[at]
		roster.Members = append(roster.Members, gangMember(view, job, &row, len(roster.Members), tunneled))
	}
	return roster
}

func gangMember(view *state.View, job *berthv1.Job, row *state.AllocRow, rank int, tunneled bool) *berthv1.GangMember {
	node := view.Node(row.NodeID())
	m := &berthv1.GangMember{Address: node.GetAddress(), Launcher: row.Group() == job.GetResultGroup()}
	if job.GetSlurm() != nil {
		m.NodeName = node.GetName()
	}
	if p := grantNamed(row, berthv1.RendezvousPort); p != nil {
		m.Address, m.Port = p.AddressOn(node), p.GetPort()
	}
	if tunneled {
		p := grantNamed(row, berthv1.TunnelPort)
		m.Tunnel, m.Mac = net.JoinHostPort(p.AddressOn(node), fmt.Sprint(p.GetPort())), nodenet.GangMAC(row.ID().String())
		m.Address, m.Port = nodenet.GangAddress(rank).String(), grantNamed(row, berthv1.RendezvousPort).Target()
	}
	for _, t := range row.Assignment().GetTasks() {
		for _, d := range t.GetDevices() {
			if d.GetKind() == "gpu" {
				m.Gpus++
			}
		}
	}
	return m
}

// grantNamed returns an allocation's port, or nil.
func grantNamed(row *state.AllocRow, name string) *berthv1.PortGrant {
	for _, p := range row.Assignment().GetPorts() {
		if p.GetName() == name {
			return p
		}
	}
	return nil
}
