package packs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// growTimeout limits the wait for a node to grow a volume. The change continues after it.
	growTimeout = time.Minute
	// recoveryTimeout limits the wait for a member to restart after its volume has grown.
	recoveryTimeout = 2 * time.Minute
)

// declaredVolume is a volume block, or the per_instance volume of one instance.
type declaredVolume struct {
	apply.ID
	sizeMiB uint64
	backup  *berthv1.BackupPolicy
	// block is nil for a per_instance volume.
	block *berthv1.VolumeManifest
}

func declaredVolumes(namespace string, docs []*jobspec.Document) (all []declaredVolume) {
	for _, doc := range docs {
		id := apply.ID{Kind: "volume", Namespace: cmp.Or(doc.Namespace, namespace), Name: doc.Name}
		if m, ok := doc.Spec.(*berthv1.VolumeManifest); ok {
			all = append(all, declaredVolume{id, m.GetSizeMib(), m.GetBackup(), m})
		}
		job, _ := doc.Spec.(*berthv1.Job)
		for _, g := range job.GetGroups() {
			for _, v := range g.GetVolumes() {
				spec := v.GetPerInstance()
				for i := uint32(0); spec != nil && i < *cmp.Or(g.Count, new(uint32(1))); i++ {
					id.Name = volumerules.GrantOf(v, id.Namespace, i).GetName()
					all = append(all, declaredVolume{id, spec.GetSizeMib(), spec.GetBackup(), nil})
				}
			}
		}
	}
	return all
}

// findsVolume reports whether a declared volume exists already.
func (d *deployment) findsVolume(ctx context.Context) bool {
	return slices.ContainsFunc(declaredVolumes(d.namespace, d.result.Documents), func(v declaredVolume) bool {
		_, err := d.member(ctx, v.Key())
		return err == nil
	})
}

// planSizes compares the declared sizes with the volumes, which cannot shrink. It refuses an upgrade
// that lowers a size. Otherwise, such as in a rollback, a larger volume keeps its size.
func (d *deployment) planSizes(ctx context.Context) error {
	d.growing, d.oversized = nil, nil
	for _, want := range declaredVolumes(d.namespace, d.result.Documents) {
		o, _ := d.member(ctx, want.Key()) // the volume may not exist yet
		v, _ := o.Stored.(*berthv1.Volume)
		switch has := v.GetSpec().GetSizeMib(); {
		case has == 0 || want.sizeMiB == 0:
		case has > want.sizeMiB && d.lowers(ctx, want):
			return problem.New(problem.Invalid, "", "%s has %d MiB and cannot shrink to %d MiB", want.ID, has, want.sizeMiB).
				WithRemedy("keep the size, or restore a backup into a new installation")
		case has > want.sizeMiB:
			d.oversized = append(d.oversized, fmt.Sprintf("%s keeps its %d MiB, because it cannot shrink to the declared %d MiB", want.ID, has, want.sizeMiB))
			if want.block != nil {
				want.block.SizeMib = has
			}
		case has < want.sizeMiB && want.block == nil && v.GetStatus() == berthv1.Volume_ready:
			q := &berthv1.UpdateVolumeRequest{Namespace: want.Namespace, Name: want.Name, Spec: proto.CloneOf(v.GetSpec()), Previous: v.GetSpec(), DryRun: true}
			q.Spec.SizeMib = want.sizeMiB
			// Without the capability storage, the volume grows when its instance is replaced.
			if _, err := d.api.Volumes.UpdateVolume(ctx, q); err == nil {
				q.DryRun, d.growing = false, append(d.growing, q)
			} else if !problem.Is(err, problem.Denied) {
				return errGrowing(q, err)
			}
		}
	}
	return nil
}

// lowers reports whether an upgrade declares a smaller volume than the latest deployed revision.
func (d *deployment) lowers(ctx context.Context, want declaredVolume) bool {
	revision := lastDeployed(d.record.GetHistory())
	if d.q.GetOperation() != opUpgrade || revision == nil {
		return false
	}
	before, err := d.renderRevision(ctx, revision)
	return err == nil && slices.ContainsFunc(declaredVolumes(d.namespace, before.Documents), func(v declaredVolume) bool {
		return v.ID == want.ID && v.sizeMiB > want.sizeMiB
	})
}

// growVolumes grows the per_instance volumes in place. A rollout would grow them too, but neither it
// nor a hook may succeed while they are full.
func (d *deployment) growVolumes(ctx context.Context) error {
	for _, q := range d.growing {
		limited, cancel := context.WithTimeout(ctx, growTimeout)
		_, err := d.api.Volumes.UpdateVolume(limited, q)
		cancel()
		switch {
		case err == nil:
			d.report("write", "volume/"+q.GetName(), grown(q))
		case problem.Is(err, problem.Timeout) && ctx.Err() == nil:
			d.report("warning", "volume/"+q.GetName(), "its node has not grown it yet")
		case problem.Is(err, problem.Unavailable) && strings.Contains(err.Error(), storagekind.NoOnlineGrowth):
			d.report("warning", "volume/"+q.GetName(), problem.From(err).Error())
		default:
			return errGrowing(q, err)
		}
	}
	return nil
}

// awaitRecovery waits until a hook can run, because full volumes may have crashed every member. A
// member can be ready while the hook's task is still waiting to restart. It returns the hook to run.
func (d *deployment) awaitRecovery(ctx context.Context, hook *berthv1.PackAction) *berthv1.PackAction {
	a := hook
	job, deadline := d.result.Job(a.GetJob()), time.Now().Add(min(recoveryTimeout, timeoutOf(d.q)))
	restarting := func(m *berthv1.Alloc) bool {
		return slices.ContainsFunc(m.GetTasks(), func(t *berthv1.TaskState) bool {
			return t.GetTask() == taskOf(job, a, m) && t.GetPhase() != berthv1.TaskState_started
		})
	}
	_ = delay.Until(ctx, pollInterval, func() (bool, error) { // the hook reports a failure
		up := !d.isDown(ctx, job)
		a = d.preferReady(ctx, job, hook)
		members, _ := d.selectMembers(ctx, job, a, nil)
		return up && !slices.ContainsFunc(members, restarting) || time.Now().After(deadline), nil
	})
	return a
}

// preferReady narrows a command that can run in any member to the service with the job's name, if a member is ready in it.
func (s *session) preferReady(ctx context.Context, job *berthv1.Job, a *berthv1.PackAction) *berthv1.PackAction {
	if a.GetService() != "" || a.GetAll() {
		return a
	}
	narrowed := proto.CloneOf(a)
	narrowed.Service = job.GetName()
	if _, err := s.selectMembers(ctx, job, narrowed, nil); err != nil {
		return a
	}
	return narrowed
}

func grown(q *berthv1.UpdateVolumeRequest) string {
	return fmt.Sprintf("grown to %d MiB", q.GetSpec().GetSizeMib())
}

func errGrowing(q *berthv1.UpdateVolumeRequest, err error) error {
	p := *problem.From(err)
	p.Field, p.Reason = "", fmt.Sprintf("cannot grow volume/%s: %s", q.GetName(), p.Reason)
	return &p
}

// checkBackupTargets refuses a target that the namespace cannot use. The servers accept any in a
// per_instance block, and only the first backup would fail.
func (d *deployment) checkBackupTargets() error {
	for _, v := range declaredVolumes(d.namespace, d.result.Documents) {
		target := cmp.Or(v.backup.GetTarget(), "default")
		declared := slices.ContainsFunc(d.changes, func(c *apply.Change) bool { return c.Kind == storagekind.BackupTarget.Name && c.Name == target })
		if storagekind.TargetRefs(v.backup) == nil || target == storagekind.ProjectTarget || v.block != nil || declared || d.q.GetOperation() == opStart || d.q.GetOperation() == opRollback {
			continue
		}
		if err := d.cfg.CheckBackupTarget(v.Namespace, target); err != nil {
			return err
		}
	}
	return nil
}
