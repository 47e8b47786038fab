package fsm

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSleepEndsTheAgentsConditions(t *testing.T) {
	n := &berthv1.Node{Status: berthv1.Node_down, Hold: &berthv1.NodeHold{Power: &berthv1.HostPower{Phase: berthv1.HostPower_stopping}}}
	n.SetConditions([]*berthv1.NodeCondition{{Type: "cpu-pressure"}, {Type: berthv1.ConditionBMCAlarm}, {Type: "gpu", StopsPlacement: true}})
	new(applier).settleSleep(n)
	if got := n.ConditionTypes(); n.GetStatus() != berthv1.Node_asleep || !slices.Equal(got, []string{berthv1.ConditionBMCAlarm, "gpu"}) {
		t.Errorf("the node is %s, with the conditions %q", n.GetStatus(), got)
	}
}
