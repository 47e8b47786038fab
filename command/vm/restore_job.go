package vm

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/progress"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stateFileKind is drivers.FileState, the kind of a backup's file with the VM's identity and firmware state.
const stateFileKind = "state"

// findBackup returns the backup that ref selects.
func findBackup(ctx context.Context, c *client.Client, ref *berthv1.BackupRef) (*berthv1.Backup, error) {
	if ref.GetAllocId() == "" && ref.GetMachine() == "" {
		return nil, problem.New(problem.Invalid, "-machine", "no VM is selected").WithRemedy("choose one from berth backup list -node %s", ref.GetNode())
	}
	ref = proto.CloneOf(ref)
	ref.Selected = true
	r, err := c.Backups.ListBackups(ctx, ref)
	if err != nil {
		return nil, err
	}
	for _, b := range slices.Backward(r.GetBackups()) {
		if ref.GetId() == "" || ref.GetId() == b.GetId() {
			return b, nil
		}
	}
	return nil, problem.New(problem.NotFound, "id", "the VM has no backup %q", ref.GetId()).WithRemedy("list the backups with berth backup list")
}

// restoreAsJob starts a job from a backup: as the same VM under the job's original name, and
// otherwise as a clone.
func restoreAsJob(ctx context.Context, a *cli.App, c *client.Client, ref *berthv1.BackupRef, name string, w *follow.WatchFlags) error {
	ref.Definition = true
	b, err := findBackup(ctx, c, ref)
	if err != nil {
		return err
	}
	ref.Id, ref.Definition = b.GetId(), false
	owned := b.GetJob().GetOwner() != ""
	clone := func() error {
		if owned || storage.HasVMVolumes(b.GetJob().GroupNamed(b.GetGroup())) {
			stream, err := c.VMs.RestoreVM(ctx, &berthv1.RestoreVMRequest{Namespace: c.Namespace(), Name: name, Backup: ref})
			return followNewVM(ctx, a, c, vmWaitFlagsOf(w), stream, err)
		}
		from := &berthv1.CaptureImagesRequest{From: &berthv1.CaptureImagesRequest_Backup{Backup: ref}, Description: "disks of a backup"}
		return runClone(ctx, a, c, from, name, func(b *berthv1.Backup) (*berthv1.Job, string, string) { return b.GetJob(), b.GetGroup(), b.GetTask() }, w)
	}
	if vm := b.Instance(); owned || vm.GetJob() != name || vm.GetNamespace() != c.Namespace() {
		return clone()
	}
	stored, err := stoppedJobOf(ctx, c, b)
	if err != nil {
		return err
	}
	if err := storage.RestoreLostVolumes(ctx, a, c, ref, b); err != nil {
		return err
	}
	f := progress.New(a)
	if f.Backup = b; b.GetJob() == nil || len(b.GetJob().GroupNamed(b.GetGroup()).DiskNames(b.GetTask())) > 0 { // an older agent omits the job
		if err := f.Follow(c.Backups.StageBackup(ctx, ref)); problem.Is(err, problem.Unsupported) {
			a.Warn([]string{"the VM is restored as a clone, with a new identity: " + problem.From(err).Reason})
			return clone()
		} else if err != nil {
			return err
		}
	}
	job := f.Backup.GetJob()
	if stored != nil && !stored.GetPurge() {
		job = stored
	} else {
		storage.DropVolumeImages(job.GroupNamed(b.GetGroup()).TaskNamed(b.GetTask()))
	}
	a.Warn(jobRestoreWarnings(f.Backup, job, stored))
	r, err := c.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{
		Job: job, RestoreDiskId: f.Staged.GetId(), Check: true, CheckRevision: stored.GetSpecRevision(),
	})
	if err != nil {
		return err
	}
	if a.Structured() {
		return a.Show(r, nil)
	}
	a.Warn(r.GetWarnings())
	a.Printf("Restoring %s from backup %s.\n", b.Instance().Instance(), b.GetId())
	return follow.Follow(ctx, a, c, job, r, w)
}

// stoppedJobOf returns the job that a backup is restored into, or nil if it no longer exists.
func stoppedJobOf(ctx context.Context, c *client.Client, b *berthv1.Backup) (*berthv1.Job, error) {
	vm := b.Instance()
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: vm.GetJob()})
	switch g := job.GroupNamed(vm.GetGroup()); {
	case problem.Is(err, problem.NotFound):
		return nil, nil //nolint:nilnil // the job may be gone
	case err != nil:
		return nil, err
	case !job.GetStopped():
		return nil, problem.New(problem.Conflict, "JOB", "job %q already exists", job.GetName()).
			WithRemedy("restore its VM in place without -job, stop it first, or choose another name for a clone")
	case !job.GetPurge() && (len(g.DiskNames(b.GetTask()))+len(g.TaskNamed(b.GetTask()).VolumeDisks()) == 0 || g.TaskNamed(b.GetTask()).SharedStorage() != ""):
		return nil, problem.New(problem.Conflict, "JOB", "the stopped job %q has no task %q in group %q with disks on its node", job.GetName(), b.GetTask(), b.GetGroup()).
			WithRemedy("run the job and restore in place, purge the job first, or choose another name for a clone")
	}
	return job, nil
}

// jobRestoreWarnings names what a restore of b as job replaces, and what it cannot bring back.
// stored is the job's previous version, or nil.
func jobRestoreWarnings(b *berthv1.Backup, job, stored *berthv1.Job) (warnings []string) {
	instance, g := b.Instance().Instance(), job.GroupNamed(b.GetGroup())
	if old := stored.GroupNamed(b.GetGroup()).DiskNames(""); len(old) > 0 && !stored.GetDiscarded() {
		warnings = append(warnings, fmt.Sprintf("the current disks of %s (%s) go to the recycle bin", instance, strings.Join(old, ", ")))
	}
	for _, d := range g.PersistentDisks() {
		if d.Task != b.GetTask() || !hasDisk(b, d.Name) {
			warnings = append(warnings, fmt.Sprintf("disk %q of task %q is not in the backup, and is created again", d.Name, d.Task))
		}
	}
	if !slices.ContainsFunc(b.GetExtras(), func(f *berthv1.BackupDisk) bool { return f.GetKind() == stateFileKind }) {
		warnings = append(warnings, "the backup has only disks, so the VM gets a new UUID, generated MAC addresses, UEFI variables and TPM state")
	}
	if (stored == nil || stored.GetPurge()) && (g.GetCount() > 1 || len(job.GetGroups()) > 1) {
		warnings = append(warnings, "the job's other instances start as new ones; restore each in place with berth backup restore ALLOC")
	}
	return warnings
}

func hasDisk(b *berthv1.Backup, name string) bool {
	return slices.ContainsFunc(b.Files(), func(f *berthv1.BackupDisk) bool { return f.GetName() == name })
}

// checkCloneName refuses a job name under which a clone would start with other disks than its own,
// or replace them.
func checkCloneName(ctx context.Context, c *client.Client, name string) error {
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name})
	keepsDisks := func(g *berthv1.Group) bool {
		_, explicit := g.DiskRetention()
		return job.KeepsDisks(g.GetName()) && !job.GetDiscarded() && (!job.GetPurge() || explicit)
	}
	switch {
	case problem.Is(err, problem.NotFound):
		return nil
	case err != nil:
		return err
	case !job.GetStopped():
		return problem.New(problem.Conflict, "JOB", "job %q already exists", name).WithRemedy("choose another name")
	case slices.ContainsFunc(job.GetGroups(), keepsDisks):
		return problem.New(problem.Conflict, "JOB", "the stopped job %q still has disks", name).
			WithRemedy("choose another name, or delete them with %s %s", problem.Command("berth recycle delete"), name)
	}
	return nil
}

// checkNoSharedDisks refuses a clone that would find an earlier job's disks on shared storage.
func checkNoSharedDisks(ctx context.Context, c *client.Client, clone *berthv1.Job) error {
	if !slices.ContainsFunc(clone.GetGroups()[0].GetTasks(), func(t *berthv1.Task) bool { return t.SharedStorage() != "" }) {
		return nil
	}
	ids, err := storage.DiskIDsOfJob(ctx, c, clone.GetName())
	if err == nil && len(ids) > 0 {
		return problem.New(problem.Conflict, "JOB", "an earlier job named %q still has disks in the recycle bin", clone.GetName()).
			WithRemedy("choose another name, or delete them with %s %s", problem.Command("berth recycle delete"), clone.GetName())
	}
	return err
}
