package margin

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

func isBatch(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
}

// grows reports whether a job needs anything that its stored version, which may be nil, does not.
func grows(stored, job *berthv1.Job) bool {
	if stored == nil || stored.GetStopped() || isBatch(stored) && stored.GetStatus() == berthv1.Job_dead {
		return true
	}
	if stored.GetNodePool() != job.GetNodePool() || isBatch(job) && job.GetPriority() > stored.GetPriority() || adds(stored.GetConstraints(), job.GetConstraints()) {
		return true
	}
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool {
		old, count := stored.GroupNamed(g.GetName()), g.DeclaredCount()
		return count > 0 && (old == nil || count > old.DeclaredCount() || g.GetWholeNode() && !old.GetWholeNode() ||
			adds(old.GetConstraints(), g.GetConstraints()) || exceeds(useOf(job, g), useOf(stored, old)))
	})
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

func instancesOf(job *berthv1.Job) (n int) {
	for _, g := range job.GetGroups() {
		n += int(g.DeclaredCount())
	}
	return n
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
// and for a job that claims existing volumes.
func shapeOf(c change, stored *berthv1.Job) string {
	claims := 0
	for _, g := range c.job.GetGroups() {
		claims += len(g.GetVolumes())
	}
	if stored != nil || claims > len(c.volumes) {
		return ""
	}
	var key strings.Builder
	job := standIn(c.job)
	fmt.Fprintln(&key, job.GetNamespace(), job.GetType(), job.GetPriority(), job.GetPreempt(), job.GetGang(), job.GetStrategy(), job.GetConstraints())
	for _, g := range job.GetGroups() {
		compiled, err := scheduler.Compile(job, g)
		if err != nil {
			return ""
		}
		fmt.Fprintln(&key, compiled.Shape(), compiled.Count, compiled.Gang, g.GetConstraints(), g.GetDisruption(), g.GetPower(), g.GetStateful())
	}
	for _, v := range c.volumes {
		fmt.Fprintln(&key, v.GetSpec().GetPool())
	}
	return key.String()
}
