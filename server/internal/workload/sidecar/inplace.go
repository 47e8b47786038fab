package sidecar

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// followsUpdates reports whether rollouts update a job. A batch job keeps its tasks, because a new
// version would run it again.
func followsUpdates(job *berthv1.Job) bool {
	return !job.GetStopped() && job.GetOwner() == "" &&
		(job.IsParent() || job.GetType() == berthv1.Job_service || job.GetType() == berthv1.Job_system)
}

// obstacle returns why a group of a stored job gets the source's current tasks only when the job is
// submitted again, or "".
func (s Source) obstacle(job *berthv1.Job, g *berthv1.Group) string {
	have, want := setIn(g, s.Name), s.Tasks(job, g)
	switch {
	case have.Digest() == want.Digest() || job.IsParent():
		return ""
	case g.GetUpdate().GetHealth() == "manual":
		return "the health of its instances is set manually"
	case s.Replace:
		return ""
	case len(have) < len(want):
		return "adding a task replaces its allocations"
	case len(have) > len(want):
		return "removing a task replaces its allocations"
	case job.GetGang() || g.GetGang():
		return "a gang is replaced as a whole"
	}
	for i, t := range want {
		if !t.GetLifecycle().GetSidecar() && (t.NeedsRestart(have[i]) || !proto.Equal(t.GetResources(), have[i].GetResources())) ||
			!proto.Equal(fixedFields(g, have[i]), fixedFields(g, t)) {
			return fmt.Sprintf("this change of task %q replaces its allocations", t.GetName())
		}
	}
	return ""
}

// fixedFields returns the fields of an injected task that the plan loop cannot change within an
// allocation. A node may fail new constraints, so those count as fixed.
func fixedFields(g *berthv1.Group, t *berthv1.Task) *berthv1.Task {
	t = proto.CloneOf(t)
	t.CopyRestartFields(nil)
	t.Injected, t.Restart, t.KillSignal = nil, nil, ""
	if g.GetStateful() == nil || g.GetOnDisconnect().GetStopAfter().AsDuration() == 0 { // fencing depends on the timeout
		t.KillTimeout = nil
	}
	r := cmp.Or(t.GetResources(), &berthv1.Resources{})
	r.CpuMilli, r.Cores, r.MemoryMib, r.MemoryMaxMib, r.Pids = 0, 0, 0, 0, 0
	return t
}
