package jobspec

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CanonicalizeInjected returns canonical copies of valid tasks that are to be injected. By default
// such a task is a prestart sidecar, and a sidecar's crashes never fail its allocation.
func CanonicalizeInjected(tasks []*berthv1.Task) []*berthv1.Task {
	job := proto.CloneOf(jobOf(tasks))
	for _, t := range job.GetGroups()[0].GetTasks() {
		if t.Lifecycle == nil {
			t.Lifecycle = &berthv1.Lifecycle{Hook: "prestart", Sidecar: true}
		}
		if t.Restart == nil && t.GetLifecycle().GetSidecar() {
			t.Restart = &berthv1.RestartPolicy{Mode: "delay", Attempts: proto.Uint32(10), Interval: durationpb.New(5 * time.Minute)}
		}
	}
	return Canonicalize(job).GetGroups()[0].GetTasks()
}

// jobOf returns a job whose only group shares the tasks.
func jobOf(tasks []*berthv1.Task) *berthv1.Job {
	return &berthv1.Job{Groups: []*berthv1.Group{{Tasks: tasks}}}
}

// injectedTasks applies the rules that hold in every group to the tasks of a sidecar resource.
func (c *checker) injectedTasks(s *berthv1.Sidecar) {
	keys := elementKeysOf(s, "tasks")
	for i, t := range s.GetTasks() {
		at := "tasks[" + keys[i] + "]"
		switch {
		case t.GetDriver() == "qemu" || t.GetDriver() == "metal":
			c.add(at+".driver", "use exec, container or a plugin", "a task of the driver %s cannot be injected", t.GetDriver())
			continue
		case t.GetLeader():
			c.add(at+".leader", "", "an injected task cannot be the leader")
		case t.GetLifecycle().GetHook() == "poststop" && t.GetLifecycle().GetSidecar():
			c.add(at+".lifecycle.sidecar", "", "a poststop task cannot be a sidecar")
		}
		c.task(&berthv1.Job{}, t, at)
	}
}
