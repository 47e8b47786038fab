package recorder

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/fleet/place"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (b *batch) describeNode(before, after *berthv1.Node) {
	s := subject{b: b, object: object{"", KindNode, cmp.Or(after, before).GetName()}}
	switch {
	case before == nil:
		s.emit(event{action: "created", summary: "%s joined the cluster"})
		return
	case after == nil:
		s.emit(event{action: "deleted", summary: "removed %s"})
		return
	case before.GetBootId() != after.GetBootId() && before.GetBootId() != "":
		s.emit(event{action: "rebooted", summary: "%s has rebooted"})
	}
	if before.GetVersion() != after.GetVersion() {
		s.emit(event{action: "upgraded", summary: "%s runs another version of Berth", detail: before.GetVersion() + " to " + after.GetVersion()})
	}
	if status := after.GetStatus(); status != before.GetStatus() {
		s.emit(event{
			action: status.String(), summary: "%s is " + status.String(), detail: after.GetStatusReason(),
			warning: status == berthv1.Node_down || status == berthv1.Node_disconnected,
		})
	}
	s.describeDrain(before, after)
	s.describePools(before, after)
	if !slices.EqualFunc(before.GetOperatorTaints(), after.GetOperatorTaints(), func(a, b *berthv1.Taint) bool { return proto.Equal(a, b) }) {
		s.emit(event{action: "updated", detail: "changed taints"})
	}
	if p := after.GetOperatorPlace(); !proto.Equal(before.GetOperatorPlace(), p) {
		s.emit(event{action: "updated", summary: "changed the place of %s in the network", detail: cmp.Or(place.Format(p), "cleared")})
	}
	for _, c := range missing(after.GetConditions(), before.GetConditions(), (*berthv1.NodeCondition).GetType) {
		s.emit(event{action: "faulted", summary: "%s has the condition " + c.GetType(), detail: c.GetMessage(), warning: true})
	}
	for _, c := range missing(before.GetConditions(), after.GetConditions(), (*berthv1.NodeCondition).GetType) {
		s.emit(event{action: "recovered", summary: "%s no longer has the condition " + c.GetType()})
	}
}

func (s subject) describeDrain(before, after *berthv1.Node) {
	was, is := before.GetDrain(), after.GetDrain()
	reason := cmp.Or(is.GetReason(), after.GetHold().GetOwner())
	switch {
	case is != nil && !proto.Equal(was.GetStartTime(), is.GetStartTime()):
		s.emit(event{action: "draining", summary: "started to drain %s", detail: reason})
	case is.GetDoneTime() != nil && was.GetDoneTime() == nil:
		s.emit(event{action: "drained"})
	case before.GetEligibility() != after.GetEligibility():
		s.emit(event{action: after.GetEligibility().String(), summary: "made %s " + after.GetEligibility().String(), detail: reason})
	case is == nil && was != nil && was.GetDoneTime() == nil:
		s.emit(event{action: "cancelled", summary: "cancelled the drain of %s"})
	}
}

func (b *batch) describeMachine(before, after *berthv1.Machine) {
	name := cmp.Or(after, before).GetName()
	s := subject{b: b, object: object{"", KindMachine, name}, related: []string{KindNode + "/" + cmp.Or(cmp.Or(after, before).GetSpec().GetHostNode(), name)}}
	s.describeHostFence(before, after)
	switch {
	case before == nil:
		s.emit(event{action: "created", summary: "enrolled %s"})
	case after == nil:
		s.emit(event{action: "deleted"})
	case after.GetQuarantine() != nil && before.GetQuarantine() == nil:
		s.emit(event{action: "failed", summary: "quarantined %s", detail: "failed stage: " + after.GetQuarantine().GetStage(), warning: true})
	case before.GetPhase() != after.GetPhase():
		s.emit(event{action: after.GetPhase().String(), summary: "%s entered the phase " + after.GetPhase().String()})
	default:
		s.emitChange(itemChange{before: before, after: after})
	}
}
