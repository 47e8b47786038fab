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
		"after a reboot's time": {nil, 10 * time.Minute, 0},
		"after a month":         {nil, 720 * time.Hour, 0},
		"ephemeral":             {func(j *berthv1.Job) { j.Groups[0].Ephemeral = true }, 0, 1},
		"batch":                 {func(j *berthv1.Job) { j.Type = berthv1.Job_batch }, outageGrace, 1},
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

// The successor inherits the generation ID from its previous allocation.
func TestUpdatedVMOnVolumesHasAPredecessor(t *testing.T) {
	version := func(n uint64, task string) *berthv1.Job {
		config, err := structpb.NewStruct(map[string]any{"cpu": map[string]any{"nested": n > 1}, "disks": []any{map[string]any{"name": "root", "volume": "root"}}})
		if err != nil {
			t.Fatal(err)
		}
		job := jobspec.Canonicalize(&berthv1.Job{Name: "vm", Groups: []*berthv1.Group{{
			Name: "g", Volumes: []*berthv1.VolumeRequest{{Name: "root"}}, Tasks: []*berthv1.Task{{Name: task, Driver: "qemu", Config: config}},
		}}})
		job.Version = n
		return job
	}
	for task, want := range map[string]string{"vm-1": "a", "vm-2": ""} {
		jobs := map[uint64]*berthv1.Job{1: version(1, "vm-1"), 2: version(2, task)}
		for _, a := range []*berthv1.Alloc{{Desired: berthv1.Alloc_stop, Status: berthv1.Alloc_complete}, {Status: berthv1.Alloc_failed}} {
			a.Id, a.Group, a.NodeId, a.JobVersion = "a", "g", "n1", 1
			asks := Reconcile(Input{
				Job: jobs[2], Version: func(n uint64) *berthv1.Job { return jobs[n] }, Now: now,
				Allocs: slices.Values([]*berthv1.Alloc{a}), Node: func(string) *berthv1.Node { return &berthv1.Node{Status: berthv1.Node_ready} },
			}).Asks
			if len(asks) != 1 || asks[0].Previous.GetId() != want {
				t.Errorf("task %s, %s: asks %v, want one that succeeds %q", task, a.GetStatus(), asks, want)
			}
		}
	}
}
