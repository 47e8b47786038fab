package berthv1

import (
	"slices"

	"google.golang.org/protobuf/proto"
)

// RendezvousPort is the name of the port that every member of a gang is granted.
const RendezvousPort = "rendezvous"

// TunnelPort is the name of the UDP port that carries the traffic between a gang's members on bridges.
const TunnelPort = "gang-tunnel"

// IsGang reports whether the group's instances are members of a gang.
func (x *Job) IsGang(g *Group) bool { return g != nil && (x.GetGang() || g.GetGang()) }

// RestartsTogether reports whether the group belongs to a gang whose members all stop when one of
// them fails. Batch gangs always do, and service gangs can opt in.
func (x *Job) RestartsTogether(g *Group) bool {
	return x.IsGang(g) && (x.GetType() == Job_batch || x.GetGangRestart() || !x.GetGang() && g.GetGangRestart())
}

// GangOf returns the groups of the gang that g belongs to, in rank order.
func (x *Job) GangOf(g *Group) []*Group {
	if x.GetGang() {
		return x.GetGroups()
	}
	return []*Group{g}
}

// LocalityOf returns the locality requirement of the gang that g belongs to, or nil.
func (x *Job) LocalityOf(g *Group) *Locality {
	if x.GetGang() {
		return x.GetLocality()
	}
	return g.GetLocality()
}

// TunnelsGang reports whether the group's instances reach the other members of their gang through a tunnel.
// That needs all members on their nodes' bridges, and a network namespace for each.
func (x *Job) TunnelsGang(g *Group) bool {
	return x.IsGang(g) && !slices.ContainsFunc(x.GangOf(g), func(g *Group) bool { return g.NetworkMode() != NetworkBridge || g.isLoneVM() })
}

// WithRendezvousPort returns the group as it is placed. A gang member that has a network gets a
// dynamic port named RendezvousPort and, if it needs one, TunnelPort, unless it declares them itself.
func (x *Job) WithRendezvousPort(g *Group) *Group {
	if !x.IsGang(g) || g.NetworkMode() == NetworkNone {
		return g
	}
	added := []*Port{{Name: RendezvousPort}}
	if x.TunnelsGang(g) {
		added = append(added, &Port{Name: TunnelPort, Protocol: "udp"})
	}
	added = slices.DeleteFunc(added, func(p *Port) bool {
		return slices.ContainsFunc(g.GetNetwork().GetPorts(), func(declared *Port) bool { return declared.GetName() == p.GetName() })
	})
	if len(added) == 0 {
		return g
	}
	placed := proto.CloneOf(g)
	if placed.Network == nil {
		placed.Network = &Network{Mode: NetworkHost}
	}
	placed.Network.Ports = append(placed.Network.Ports, added...)
	return placed
}

// WantsCheckpoint reports whether the allocation is being stopped by preemption or a drain
// deadline, so that its group's checkpoint block applies.
func (a *Alloc) WantsCheckpoint() bool {
	return a.GetDesired() == Alloc_evict || !a.Wanted() && a.GetStopCause() == Alloc_drain_deadline
}

// Task event types that record the end of a task's process. They are stored, and must not change.
const (
	// EventExited has the task's exit code or signal.
	EventExited = "exited"
	// EventLost means that the task disappeared without an exit status, as in a host reboot.
	EventLost = "lost"
)

// LastExit returns the event that ended the last run of the allocation's first failed task. It
// returns nil if no task has failed, or if the task could not start.
func (a *Alloc) LastExit() *TaskEvent {
	for _, t := range a.GetTasks() {
		if !t.GetFailed() {
			continue
		}
		for _, e := range slices.Backward(t.GetEvents()) {
			switch e.GetType() {
			case EventExited, EventLost:
				return e
			case "restarting":
				return nil
			}
		}
	}
	return nil
}

// ShellCode returns the event's exit code as a shell reports it: 128 plus the number of the signal
// that killed the task, if any.
func (e *TaskEvent) ShellCode() uint32 { return ShellCode(int(e.GetExitCode()), int(e.GetSignal())) }

// ShellCode returns the exit code that a shell reports for a process.
func ShellCode(code, signal int) uint32 {
	if signal != 0 {
		return uint32(128 + signal)
	}
	return uint32(code)
}

// GangTopic returns the topic for the gang of an allocation.
func GangTopic(allocID string) *Topic { return &Topic{Topic: &Topic_GangOf{GangOf: allocID}} }
