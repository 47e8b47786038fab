package drain

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	now = time.Unix(1_000_000, 0)
	web = Job{"default", "web"}
)

// setup describes the draining node n1, which has one allocation of job web.
type setup struct {
	drain   *berthv1.Drain
	system  bool
	exited  bool
	sticky  bool
	volume  *berthv1.Volume
	blocked bool
}

func (c setup) build() (*Tracker, *state.View) {
	s, node := state.New(), &berthv1.Node{Id: "n1", Name: "n1", Drain: c.drain}
	s.Update(1, now, func(tx *state.Tx) {
		tx.PutNode(node)
		g := &berthv1.Group{Name: "g", Count: new(uint32(1)), Stateful: &berthv1.Stateful{StickyDisk: c.sticky}}
		job := &berthv1.Job{Namespace: web.Namespace, Name: web.Name, Version: 1, Type: berthv1.Job_service, Status: berthv1.Job_running, Groups: []*berthv1.Group{g}}
		a := &berthv1.Alloc{Id: "00000000-0000-4000-8000-000000000001", Namespace: web.Namespace, Job: web.Name, JobVersion: 1, Group: "g", NodeId: "n1",
			Status: berthv1.Alloc_running, Tasks: []*berthv1.TaskState{{Task: "t", StartTime: timestamppb.New(now)}}}
		if c.system {
			job.Type = berthv1.Job_system
		}
		if c.exited {
			a.Status, a.Desired = berthv1.Alloc_complete, berthv1.Alloc_stop
		}
		if v := c.volume; v != nil {
			v.Namespace, v.Name, v.NodeId = web.Namespace, "data", "n1"
			g.Volumes = []*berthv1.VolumeRequest{{Name: "data"}}
		}
		tx.PutJob(job)
		tx.PutAlloc(a)
		if c.volume != nil {
			tx.PutVolume(c.volume)
		}
	})
	t := NewTracker(func(j Job) bool { return c.blocked && j == web })
	t.NodeChanged("n1", node)
	return t, s.View()
}

func TestCheck(t *testing.T) {
	plain, overdue := &berthv1.Drain{}, &berthv1.Drain{Deadline: timestamppb.New(now)}
	follows := func() *berthv1.Volume { return &berthv1.Volume{Spec: &berthv1.VolumeSpec{Follow: true}} }
	for _, tc := range []struct {
		name string
		setup
		evaluate []Job
		complete bool
	}{
		{"no drain", setup{exited: true}, nil, false},
		{"already complete", setup{drain: &berthv1.Drain{DoneTime: timestamppb.New(now)}, exited: true}, nil, false},
		{"a service runs", setup{drain: plain}, nil, false},
		{"empty", setup{drain: plain, exited: true}, nil, true},
		{"a system job runs", setup{drain: plain, system: true}, []Job{web}, false},
		{"system jobs are ignored", setup{drain: &berthv1.Drain{IgnoreSystem: true}, system: true}, nil, true},
		{"a disk has yet to move", setup{drain: plain, exited: true, sticky: true}, nil, false},
		{"a disk stays in place", setup{drain: &berthv1.Drain{StopInPlace: true}, exited: true, sticky: true}, nil, true},
		{"a volume stays", setup{drain: plain, exited: true, volume: &berthv1.Volume{}}, nil, true},
		{"a volume is moving", setup{drain: overdue, exited: true, volume: &berthv1.Volume{State: &berthv1.VolumeState{Move: &berthv1.VolumeCopy{}}}}, nil, false},
		{"a volume's job is blocked", setup{drain: plain, exited: true, volume: follows(), blocked: true}, nil, false},
		{"a volume's job is being placed at the deadline", setup{drain: overdue, exited: true, volume: follows()}, nil, false},
		{"a volume's job is blocked at the deadline", setup{drain: overdue, exited: true, volume: follows(), blocked: true}, nil, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tracker, view := tc.build()
			evaluate, complete := tracker.Check(view, now)
			if !slices.Equal(evaluate, tc.evaluate) || (len(complete) == 1) != tc.complete {
				t.Fatalf("got %v and %v, want %v and complete = %t", evaluate, complete, tc.evaluate, tc.complete)
			}
			if tc.complete && (!complete[0].GetDrain().GetDoneTime().AsTime().Equal(now) || view.Node("n1").GetDrain().GetDoneTime() != nil) {
				t.Errorf("the command is %v, and the stored node is %v", complete[0], view.Node("n1"))
			}
		})
	}
}

func TestNodeIsCheckedOnlyAfterARelevantChange(t *testing.T) {
	tracker, waiting := setup{drain: &berthv1.Drain{}, exited: true, sticky: true}.build()
	_, empty := setup{drain: &berthv1.Drain{}, exited: true}.build()
	tracker.Check(waiting, now)
	for _, step := range []struct {
		name   string
		change func()
		want   int
	}{
		{"another job", func() { tracker.JobChanged(Job{"default", "other"}) }, 0},
		{"another node", func() { tracker.Recheck("n2") }, 0},
		{"the awaited job", func() { tracker.JobChanged(web) }, 1},
		{"the job that is no longer awaited", func() { tracker.JobChanged(web) }, 0},
		{"the node", func() { tracker.Recheck("n1") }, 1},
		{"the removed node", func() { tracker.NodeChanged("n1", nil); tracker.Recheck("n1") }, 0},
	} {
		step.change()
		if _, complete := tracker.Check(empty, now); len(complete) != step.want {
			t.Errorf("after a change to %s: %d drains complete, want %d", step.name, len(complete), step.want)
		}
	}
}
