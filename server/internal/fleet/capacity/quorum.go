package capacity

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

// servers are the voters of the Raft configuration, with their places.
type servers struct {
	voters upgradecheck.Voters
	// on has the voters by node ID, and inRack by rack.
	on, inRack map[string]upgradecheck.Voters
	// elsewhere are those that match no node, so that their rack is unknown.
	elsewhere upgradecheck.Voters
}

func locateServers(view *state.View, raft *berthv1.GetRaftResponse) *servers {
	// A dead server that has left the configuration no longer counts towards the quorum.
	s := &servers{voters: upgradecheck.VotersOf(&berthv1.GetRaftResponse{Peers: raft.GetPeers()}), on: map[string]upgradecheck.Voters{}, inRack: map[string]upgradecheck.Voters{}}
	s.elsewhere = slices.Clone(s.voters)
	for n := range view.Nodes("") {
		if on := s.voters.On(n); len(on) > 0 {
			s.on[n.GetId()], s.inRack[n.Rack()] = on, append(s.inRack[n.Rack()], on...)
			s.elsewhere = slices.DeleteFunc(s.elsewhere, func(p *berthv1.RaftPeer) bool { return slices.Contains(on, p) })
		}
	}
	return s
}

// available reports whether a server votes now. One that lags still does.
func available(p *berthv1.RaftPeer) bool {
	return p.GetLeader() || p.GetAlive() && !p.GetUnresponsive()
}

func serverName(p *berthv1.RaftPeer) string { return cmp.Or(p.GetName(), p.GetId()) }

func serverNames(voters upgradecheck.Voters) string {
	var names []string
	for _, p := range voters {
		names = append(names, serverName(p))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// mayBeIn returns the running servers that may be in a domain although they match none of its nodes, and how many of
// them can be there at once.
func (s *servers) mayBeIn(d Domain, l *feature.Loss) (candidates upgradecheck.Voters, most int) {
	for _, p := range s.elsewhere {
		_, err := netip.ParseAddrPort(p.GetAddress()) // a node would have reported an IP address as its own
		if len(d.Nodes) > 0 && l.Spares(p.GetId()) && (d.Kind == failure.Rack || err != nil) {
			candidates = append(candidates, p)
		}
	}
	if d.Kind == failure.Rack {
		return candidates, len(candidates)
	}
	return candidates, min(len(candidates), len(d.Nodes))
}

// addImpact adds what a loss does to the quorum.
func (s *servers) addImpact(d Domain, l *feature.Loss) {
	total, lost := len(s.voters), len(l.Servers)
	stopped := slices.DeleteFunc(slices.Clone(s.voters), func(p *berthv1.RaftPeer) bool { return !l.Stopped[p.GetId()] })
	remaining, needed := total-lost-len(stopped), total/2+1
	candidates, doubtful := s.mayBeIn(d, l)
	impact := &berthv1.FailureImpact{Kind: "cluster", Cause: failure.Quorum, Reason: s.describe(d, lost, stopped)}
	switch {
	case total == 0 && len(d.Nodes) > 0:
		impact.Verdict, impact.Summary, impact.Reason = failure.Unknown, "the servers may lose their quorum", "their places are unknown"
	case lost > 0 && d.planned && total == 2 && remaining == 1:
		// Two servers tolerate no failure, so one is no worse, and the leader lets a server leave while both run.
		impact.Verdict, impact.Summary = failure.Survives, "the servers lose their quorum unless one leaves it first"
		impact.Remedy = "run berth server leave -addr ADDRESS for the server before its host stops"
	case lost > 0 && remaining < needed:
		impact.Verdict, impact.Summary = failure.Fails, "the servers lose their quorum"
		impact.Remedy = "run three servers, with at most one per " + d.Kind
		if len(stopped) > 0 {
			impact.Remedy = "start or replace " + serverNames(stopped)
		}
	case doubtful > 0 && remaining-doubtful < needed:
		impact.Verdict, impact.Summary = failure.Unknown, "the servers may lose their quorum"
		impact.Reason = fmt.Sprintf("the %s of %s is unknown", d.Kind, serverNames(candidates))
		impact.Remedy = "run an agent with the server's name on each server's host, and make it ineligible if it should get no work"
	case lost > 0:
		impact.Verdict, impact.Summary = failure.Survives, "the servers keep their quorum"
	default:
		return
	}
	l.Add(impact)
}

// describe says where the servers are. It names no host, so that the results of hosts can be grouped.
func (s *servers) describe(d Domain, lost int, stopped upgradecheck.Voters) string {
	verb, place := "run", "on this host"
	if lost == 1 {
		verb = "runs"
	}
	if len(d.Nodes) > 1 {
		place = "on these hosts"
	}
	if d.Kind == failure.Rack {
		place = "in " + d.Name
	}
	text := fmt.Sprintf("%d of %d %s %s", lost, len(s.voters), verb, place)
	if len(s.voters) == 1 {
		text = "the only server runs " + place
	}
	if len(stopped) > 0 {
		text += "; unavailable: " + serverNames(stopped)
	}
	return text
}
