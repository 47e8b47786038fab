package reconcile

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// reconcileVM reconciles a one-VM job, as it is stored, with one allocation on node.
func reconcileVM(edit func(*berthv1.Job), a *berthv1.Alloc, node *berthv1.Node) []Ask {
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("/image")}}
	job := &berthv1.Job{Name: "vm", Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}}
	if edit != nil {
		edit(job)
	}
	job = jobspec.Canonicalize(job)
	a.Id, a.Group, a.NodeId = "a", "g", "n1"
	return Reconcile(Input{
		Job: job, Version: func(uint64) *berthv1.Job { return job }, Now: now,
		Allocs: slices.Values([]*berthv1.Alloc{a}), Node: func(string) *berthv1.Node { return node },
	}).Asks
}

func TestVMWaitsForItsHost(t *testing.T) {
	for name, tc := range map[string]struct {
		edit func(*berthv1.Job)
		down time.Duration
		asks int
	}{
		"within the grace period": {nil, 10*time.Minute - time.Second, 0},
		"after it":                {nil, 10 * time.Minute, 1},
		"ephemeral":               {func(j *berthv1.Job) { j.Groups[0].Ephemeral = true }, 0, 1},
		"batch":                   {func(j *berthv1.Job) { j.Type = berthv1.Job_batch }, outageGrace, 1},
		"lost_after": {func(j *berthv1.Job) {
			j.Groups[0].OnDisconnect = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(0)}
		}, 0, 1},
	} {
		node := &berthv1.Node{Status: berthv1.Node_down, StatusTime: timestamppb.New(now.Add(-tc.down))}
		if asks := reconcileVM(tc.edit, &berthv1.Alloc{Status: berthv1.Alloc_running}, node); len(asks) != tc.asks {
			t.Errorf("%s: %d asks, want %d", name, len(asks), tc.asks)
		}
	}
}

func TestFailedVMPrefersNodeWithData(t *testing.T) {
	for preferred, tasks := range map[string][]*berthv1.TaskState{"": nil, "n1": {{StartTime: timestamppb.New(now)}}} {
		a := &berthv1.Alloc{Status: berthv1.Alloc_failed, RescheduleAfter: timestamppb.New(now), Tasks: tasks}
		if asks := reconcileVM(nil, a, &berthv1.Node{Status: berthv1.Node_ready}); len(asks) != 1 || asks[0].Preferred != preferred {
			t.Errorf("asks %v, want one that prefers %q", asks, preferred)
		}
	}
}
