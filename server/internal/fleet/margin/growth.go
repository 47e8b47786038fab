package margin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func isBatch(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
}

// grows reports whether a job needs anything that its stored version, which may be nil, does not.
func grows(stored, job *berthv1.Job) bool {
	if stored == nil || stored.GetStopped() || isBatch(stored) && stored.GetStatus() == berthv1.Job_dead {
		return true
	}
	if stored.GetNodePool() != job.GetNodePool() || losesRank(stored, job) || adds(stored.GetConstraints(), job.GetConstraints()) {
		return true
	}
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		old := stored.GroupNamed(g.GetName())
		return parallel(g) > 0 && (old == nil || parallel(g) > parallel(old) || isStricter(old, g) || exceeds(useOf(job, g), useOf(stored, old)) ||
			isBatch(job) && !proto.Equal(old.GetDisruption(), g.GetDisruption()))
	})
}

// losesRank reports whether a new version keeps a service from preempting batch work after a failure.
func losesRank(stored, job *berthv1.Job) bool {
	if isBatch(job) {
		return job.GetPriority() > stored.GetPriority()
	}
	return job.GetPriority() < stored.GetPriority() || preempts(stored) && !preempts(job)
}

func preempts(job *berthv1.Job) bool { return job.Preempt == nil || job.GetPreempt() }

// parallel returns how many instances of a group run at once, when it has the turn of its time share.
func parallel(g *berthv1.Group) uint32 {
	return min(g.DeclaredCount(), cmp.Or(g.GetMaxParallel(), g.DeclaredCount()))
}

// isStricter reports whether a group fits in fewer places than its old version, or no longer yields to other work.
func isStricter(old, g *berthv1.Group) bool {
	return g.GetWholeNode() && !old.GetWholeNode() || old.GetBestEffort() && !g.GetBestEffort() || adds(constraintsOf(old), constraintsOf(g))
}

func constraintsOf(g *berthv1.Group) []*berthv1.Constraint {
	all := slices.Concat(g.GetConstraints(), g.ImpliedConstraints())
	for _, t := range g.GetTasks() {
		all = slices.Concat(all, t.GetConstraints(), t.ImpliedConstraints())
	}
	return all
}

// adds reports whether next has a constraint that old lacks.
func adds(old, next []*berthv1.Constraint) bool {
	return slices.ContainsFunc(next, func(c *berthv1.Constraint) bool {
		return !slices.ContainsFunc(old, func(o *berthv1.Constraint) bool { return proto.Equal(o, c) })
	})
}

// useOf returns the resources of one instance.
func useOf(job *berthv1.Job, g *berthv1.Group) scheduler.Use {
	compiled, err := scheduler.Compile(job, g)
	if err != nil { // such a group is never placed
		return scheduler.Use{}
	}
	return compiled.LeastUse()
}

func exceeds(u, limit scheduler.Use) bool {
	for kind, n := range u.DevicesMilli {
		if n > limit.DevicesMilli[kind] {
			return true
		}
	}
	return u.CPUMilli > limit.CPUMilli || u.MemoryMiB > limit.MemoryMiB || u.DiskMiB > limit.DiskMiB
}

// waitsByChoice reports whether a job's own settings can delay its start.
func waitsByChoice(job *berthv1.Job) bool {
	return job.GetHeld() || job.GetBeginTime() != nil || len(job.GetDependsOn()) > 0 ||
		slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return len(g.GetGroupDependencies()) > 0 })
}

// startingNow returns a job without the settings that delay its start.
func startingNow(job *berthv1.Job) *berthv1.Job {
	if !waitsByChoice(job) {
		return job
	}
	job = proto.CloneOf(job)
	job.Held, job.BeginTime, job.DependsOn = false, nil, nil
	for _, g := range job.GetGroups() {
		g.GroupDependencies = nil
	}
	return job
}

// standIn returns a job that needs the same capacity, but no volume or address that only one job can have.
func standIn(job *berthv1.Job) *berthv1.Job {
	job = proto.CloneOf(startingNow(job))
	job.Owner, job.Source, job.Restore = "", nil, nil
	for _, g := range job.GetGroups() {
		g.Volumes = nil
		for _, t := range g.GetTasks() {
			t.VolumeMounts = nil
		}
		for _, a := range g.GetNetwork().GetAttachments() {
			a.Addresses, a.Mac = nil, ""
		}
	}
	return job
}

// shapeOf returns a key that is equal for new jobs with the same effect on the margin. It is "" for any other change,
// and for a job whose volumes may limit it to some hosts, which a stand-in would not show.
func shapeOf(view *state.View, c change) string {
	claims := 0
	for _, g := range c.job.GetGroups() {
		claims += len(g.GetVolumes())
	}
	confined := func(v *berthv1.Volume) bool {
		return len(volumerules.PoolNamed(view, v.GetSpec().GetPool()).Spec.GetConstraints()) > 0
	}
	if view.Job(c.job.GetNamespace(), c.job.GetName()) != nil || claims > len(c.volumes) || slices.ContainsFunc(c.volumes, confined) {
		return ""
	}
	var key strings.Builder
	job := standIn(c.job)
	fmt.Fprintln(&key, job.GetNamespace(), job.GetNodePool(), job.GetType(), job.GetPriority(), job.GetPreempt(), job.GetGang(), job.GetStrategy(), job.GetConstraints())
	for _, g := range job.GetGroups() {
		compiled, err := scheduler.Compile(job, g)
		if err != nil {
			return ""
		}
		fmt.Fprintln(&key, compiled.Shape(), compiled.Count, compiled.Gang, g.GetConstraints(), g.GetBestEffort(), g.GetDisruption(), g.GetPower(), g.GetStateful())
	}
	for _, v := range c.volumes {
		fmt.Fprintln(&key, v.GetSpec().GetPool())
	}
	return key.String()
}
