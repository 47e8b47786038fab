package jobspec

import (
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/jobspec/internal/syntax"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// storageName matches the names that an agent's configuration allows for shared storage.
var storageName = resource.Pattern(`^[A-Za-z0-9_-]{1,63}$`)

// storage checks a VM whose disks are on shared storage.
func (m *vmChecker) storage(job *berthv1.Job) {
	x := m.config
	if name := x.GetStorage(); name != "" && !storageName.MatchString(name) {
		m.reject("storage", "use the name from the agents' configuration", "invalid storage name %q", syntax.Clip(name))
		return
	}
	shared := m.task.SharedStorage()
	if shared == "" {
		return
	}
	keys := elementKeysOf(x, "disks")
	for i, d := range x.GetDisks() {
		at := "disks[" + keys[i] + "]"
		switch storage := x.StorageOf(d); {
		case storage == "":
		case !storageName.MatchString(storage):
			m.reject(at+".storage", "use the name from the agents' configuration", "invalid storage name %q", syntax.Clip(storage))
		case storage != shared:
			m.reject(at+".storage", `use one of them, or "local"`, "a VM's disks can use only one shared storage, not both %s and %s", shared, storage)
		case d.GetClone() == "linked":
			m.reject(at+".clone", "remove clone", "disk %q is on shared storage and cannot be a linked clone", d.GetName())
		}
	}
	i := slices.IndexFunc(job.GetGroups(), func(g *berthv1.Group) bool { return slices.Contains(g.GetTasks(), m.task) })
	if i >= 0 && !job.GetGroups()[i].GetStateful().GetStickyDisk() {
		m.reject("storage", "set stateful { sticky_disk = true } in the group",
			"disks on shared storage need a stateful group with sticky disks")
	}
}

// backup checks the backup block of a group.
func (c *checker) backup(g *berthv1.Group, path string) {
	if g.GetBackup() == nil {
		return
	}
	hasVolumeDisks := slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return len(t.VolumeDisks()) > 0 })
	if !g.HasPersistentDisks() && !hasVolumeDisks && !g.GetStateful().GetStickyDisk() || g.MetalTask() != nil {
		c.add(path, "put the block in the volume that holds the data", "the group has no VM with disks, and no sticky disk")
	}
	if schedule := g.GetBackup().GetSchedule(); schedule != "" {
		if err := cron.Check(schedule); err != nil {
			c.add(path+".schedule", `use a cron expression such as "0 2 * * *"`, "invalid schedule %q: %v", syntax.Clip(schedule), err)
		}
	}
}

// ErrReplacesDisks returns the error for a version of a job that was submitted without replace_disks,
// although it has PlanJobResponse.replaced_disks.
func ErrReplacesDisks(job string, replaced []string) error {
	return problem.New(problem.Invalid, "replace_disks", "the new version of job %q would replace disks that hold data: %s", job, strings.Join(replaced, "; ")).
		WithRemedy("confirm with -replace-disks, which moves the old disks to the recycle bin; if the disks are disposable, set ephemeral = true in the group")
}
