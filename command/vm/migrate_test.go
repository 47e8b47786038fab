package vm

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli/clitest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// allocHistory answers each lookup with the next state of an allocation. The last one repeats after the query's wait.
type allocHistory struct {
	berthv1.AllocServiceClient
	states map[string][]*berthv1.Alloc
}

func (h allocHistory) GetAlloc(_ context.Context, q *berthv1.GetAllocRequest, _ ...grpc.CallOption) (*berthv1.Alloc, error) {
	states := h.states[q.GetAllocId()]
	if len(states) > 1 {
		h.states[q.GetAllocId()] = states[1:]
	} else {
		time.Sleep(q.GetWait().AsDuration())
	}
	return states[0], nil
}

func TestMoveOfStoppedVMFollowsSuccessors(t *testing.T) {
	stopped := &berthv1.Assignment{Stopped: true}
	lost := func(next string) *berthv1.Alloc {
		return &berthv1.Alloc{Id: "a", NodeId: "n2", NodeName: "n2", Assignment: stopped, Status: berthv1.Alloc_lost, StatusReason: "its node is down", NextAlloc: next}
	}
	for node, want := range map[string]string{
		"n2": "Done: the VM has moved",
		"n1": "the move to n2 failed, and the stopped VM is on n1: its node is down",
		"":   "could not be set up on its new node: its node is down",
	} {
		synctest.Test(t, func(t *testing.T) {
			states := map[string][]*berthv1.Alloc{"a": {lost("")}}
			if node != "" {
				states["a"] = append(states["a"], lost("b"))
				states["b"] = []*berthv1.Alloc{{Id: "b", NodeId: node, NodeName: node, Assignment: stopped, Tasks: []*berthv1.TaskState{{StartTime: timestamppb.Now()}}}}
			}
			a, out, _ := clitest.App()
			_, err := watchMigration(t.Context(), a, &client.Client{Allocs: allocHistory{states: states}}, "a", false, true)
			if err != nil {
				out.WriteString(err.Error())
			}
			if !strings.Contains(out.String(), want) {
				t.Errorf("successor on %q: got %q, want %q", node, out, want)
			}
		})
	}
}

func TestSetupFailure(t *testing.T) {
	task := &berthv1.TaskState{Events: []*berthv1.TaskEvent{{Type: "received"}, {Type: "setup failed", Message: "no space left"}}}
	alloc := &berthv1.Alloc{Tasks: []*berthv1.TaskState{{}, task}}
	if got := setupFailure(alloc); got != "no space left" {
		t.Errorf("got %q", got)
	}
	task.Events = append(task.Events, &berthv1.TaskEvent{Type: "started"})
	if got := setupFailure(alloc); got != "" {
		t.Errorf("after a start: got %q", got)
	}
}
