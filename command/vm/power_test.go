package vm

import (
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli/clitest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestStopOfAVMThatIsBeingReplaced(t *testing.T) {
	off := &berthv1.Power{Off: true, Sequence: 1}
	replaced := func(status berthv1.Alloc_Status, next string) *berthv1.Alloc {
		return &berthv1.Alloc{Id: "a", Desired: berthv1.Alloc_stop, Status: status, Power: off, NextAlloc: next, ModifyRevision: uint64(status)}
	}
	successor := &berthv1.Alloc{
		Id: "b", Status: berthv1.Alloc_running, Power: off, Assignment: &berthv1.Assignment{Stopped: true},
		Tasks: []*berthv1.TaskState{{Power: &berthv1.TaskPower{Off: true, Sequence: 1}}},
	}
	for want, history := range map[string][]*berthv1.Alloc{
		"a": {replaced(berthv1.Alloc_complete, "")}, // no host takes the successor
		"b": {replaced(berthv1.Alloc_complete, ""), replaced(berthv1.Alloc_complete, "b")},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _, _ := clitest.App()
			c := &client.Client{Allocs: allocHistory{states: map[string][]*berthv1.Alloc{"a": history, "b": {successor}}}}
			if got, err := watchPower(t.Context(), a, c, replaced(berthv1.Alloc_running, "")); err != nil || got.GetId() != want {
				t.Errorf("got allocation %q, want %q: %v", got.GetId(), want, err)
			}
		})
	}
}
