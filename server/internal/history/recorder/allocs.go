package recorder

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxRelated is the most allocations whose event also appears in their own histories and in those of their nodes.
const maxRelated = 16

// transition is something that happens to allocations.
type transition struct {
	action string
	// summary has a %s for the allocations.
	summary string
	warning bool
}

var (
	placed       = &transition{"placed", "placed %s", false}
	migrating    = &transition{"placed", "started the live migration of %s", false}
	stopping     = &transition{"stopping", "began to stop %s", false}
	preempted    = &transition{"preempted", "preempted %s", true}
	allocFailed  = &transition{"failed", "%s failed", true}
	lost         = &transition{"lost", "lost %s", true}
	disconnected = &transition{"disconnected", "lost contact with %s", true}
	crashed      = &transition{"crashed", "restarted a crashed task in %s", true}
	resized      = &transition{"resized", "changed the resources of %s", false}
	poweredOff   = &transition{"stopped", "stopped the VM in %s", false}
	poweredOn    = &transition{"started", "started the VM in %s", false}
	rebooted     = &transition{"rebooted", "rebooted the VM in %s", false}
)

// groupKey selects the allocations that share an event.
type groupKey struct {
	namespace, job string
	what           *transition
}

// allocGroup holds the allocations of a job that one entry has changed in the same way.
type allocGroup struct {
	groupKey
	count int
	first state.AllocRow
	// related has the first allocations.
	related [maxRelated]struct {
		id     state.AllocID
		nodeID string
	}
	// detail is the reason of the first allocation.
	detail string
}

// allocChanges collects the changes of allocations. Their number of events does not grow with a job's size.
type allocChanges struct {
	groups []*allocGroup
	index  map[groupKey]*allocGroup
}

func (ac *allocChanges) reset() { ac.groups, ac.index = nil, nil }

func (ac *allocChanges) add(before, after *state.AllocRow) {
	what, detail := transitionOf(before, after)
	if what == nil {
		return
	}
	key := groupKey{after.Namespace(), after.Job(), what}
	var g *allocGroup
	if n := len(ac.groups); n > 0 && ac.groups[n-1].groupKey == key {
		g = ac.groups[n-1]
	} else if g = ac.index[key]; g == nil {
		if ac.index == nil {
			ac.index = map[groupKey]*allocGroup{}
		}
		g = &allocGroup{groupKey: key, first: *after, detail: detail}
		ac.groups, ac.index[key] = append(ac.groups, g), g
	}
	if g.count++; g.count <= maxRelated {
		g.related[g.count-1].id, g.related[g.count-1].nodeID = after.ID(), after.NodeID()
	}
}

// transitionOf returns nil for a change that is not recorded. It decodes an allocation only if it must.
func transitionOf(before, after *state.AllocRow) (_ *transition, detail string) {
	switch {
	case !after.Exists():
		return nil, ""
	case !before.Exists() && !after.Plain() && after.Alloc().GetIncoming():
		return migrating, ""
	case !before.Exists():
		return placed, ""
	case before.Status() != after.Status():
		if what := byStatus[after.Status()]; what != nil {
			a := after.Alloc()
			return what, withoutPreemptor(a, a.GetStatusReason())
		}
	}
	switch {
	case after.Terminal():
	case before.Wanted() && !after.Wanted():
		a, what := after.Alloc(), stopping
		if after.Evicted() {
			what = preempted
		}
		return what, withoutPreemptor(a, a.GetDesiredReason())
	case !after.Plain():
		return taskTransition(before.Alloc(), after.Alloc())
	case !proto.Equal(before.Assignment(), after.Assignment()):
		return resized, ""
	}
	return nil, ""
}

var byStatus = map[berthv1.Alloc_Status]*transition{berthv1.Alloc_failed: allocFailed, berthv1.Alloc_lost: lost, berthv1.Alloc_unknown: disconnected}

func taskTransition(before, after *berthv1.Alloc) (_ *transition, detail string) {
	switch was, is := before.GetPower(), after.GetPower(); {
	case is.GetOff() && !was.GetOff() && is.GetByGuest():
		return poweredOff, "the guest has shut down"
	case is.GetOff() && !was.GetOff():
		return poweredOff, ""
	case was.GetOff() && !is.GetOff():
		return poweredOn, ""
	case was.GetRebootSequence() != is.GetRebootSequence():
		return rebooted, ""
	case before.Stopped() == after.Stopped() && before.GetAssignment() != after.GetAssignment() && !proto.Equal(before.GetAssignment(), after.GetAssignment()):
		return resized, ""
	}
	for _, t := range after.GetTasks() {
		last := t.GetCrashes().GetLast()
		known := func(old *berthv1.TaskState) bool { return proto.Equal(old.GetCrashes().GetLast(), last) }
		if last != nil && !slices.ContainsFunc(before.GetTasks(), known) {
			return crashed, fmt.Sprintf("task %s: %s", t.GetTask(), last.GetMessage())
		}
	}
	return nil, ""
}

// withoutPreemptor removes the name of another namespace's job from a reason.
func withoutPreemptor(a *berthv1.Alloc, reason string) string {
	if by := a.GetPreemptedBy(); by != "" && !strings.HasPrefix(by, a.GetNamespace()+"/") {
		return strings.ReplaceAll(reason, by, "a job of another namespace")
	}
	return reason
}

func (ac *allocChanges) describe(b *batch) {
	for _, g := range ac.groups {
		s := b.aboutJob(g.namespace, g.job, b.tx.Job(g.namespace, g.job))
		var nodes []string
		for i := 0; i < g.count && g.count <= maxRelated; i++ {
			s.related = append(s.related, KindAlloc+"/"+g.related[i].id.String())
			if name := b.tx.Node(g.related[i].nodeID).GetName(); name != "" && !slices.Contains(nodes, name) {
				nodes, s.related = append(nodes, name), append(s.related, KindNode+"/"+name)
			}
		}
		for _, v := range g.first.Assignment().GetVolumes() {
			s.related = append(s.related, KindVolume+"/"+v.GetName())
		}
		which := fmt.Sprintf("%s[%d] of %%s", g.first.Group(), g.first.Index())
		if g.count > 1 {
			which = fmt.Sprintf("%d instances of %%s", g.count)
		}
		which += onNode(list(nodes))
		s.emit(event{
			action: g.what.action, summary: strings.Replace(g.what.summary, "%s", which, 1), detail: g.detail, warning: g.what.warning,
			automatic: g.what == placed,
		})
	}
}
