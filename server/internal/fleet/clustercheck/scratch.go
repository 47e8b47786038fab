package clustercheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/schedule"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// namespace is the scratch namespace. Its name is fixed, because the cluster remembers the name of every deleted one.
	namespace = "berth-check"
	// networkName is its tenant network.
	networkName = "check"
	// stopTimeout is how long a job may take to stop, and a volume or the network to disappear.
	stopTimeout = time.Minute
)

// scratch returns the scratch namespace, or nil. An operator's namespace of that name is never touched.
func (c *Controller) scratch() *berthv1.Namespace {
	if ns := c.Store.View().Namespace(namespace); ns.GetScratch() {
		return ns
	}
	return nil
}

// prepare creates an empty scratch namespace. It keeps the existing one if a silent node prevents its deletion.
func (c *Controller) prepare(ctx context.Context) error {
	if err := c.clean(ctx); err != nil && c.scratch() != nil {
		return ctx.Err()
	}
	if c.Store.View().Namespace(namespace) != nil {
		return fmt.Errorf("the check needs the name of the namespace %q; move its contents to another namespace, and delete it", namespace)
	}
	return c.commit(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{
			Name: namespace, Description: "Temporary; berth cluster check deletes it and its contents", Scratch: true,
		}}
	})
}

// clean deletes the scratch namespace and its contents.
func (c *Controller) clean(ctx context.Context) error {
	if c.scratch() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 3*stopTimeout)
	defer cancel()
	errs := []error{c.stop(ctx, slices.Collect(c.Store.View().Jobs(namespace, ""))...)}
	for _, v := range slices.Collect(c.Store.View().Volumes(namespace)) {
		errs = append(errs, c.deleteVolume(ctx, v))
	}
	errs = append(errs, c.deleteNetwork(ctx))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return c.commit(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: &berthv1.NamespaceDeleted{Name: namespace}}
	})
}

// stop purges jobs, and waits until they are gone and their resources are free. It does not wait for silent nodes.
func (c *Controller) stop(ctx context.Context, jobs ...*berthv1.Job) error {
	for _, job := range jobs {
		if job = c.Store.View().Job(namespace, job.GetName()); job == nil || job.GetPurge() {
			continue
		}
		err := c.commit(ctx, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{
				Namespace: namespace, Job: job.GetName(), Purge: true, Evaluation: schedule.NewEvaluation(job, uuid.NewString(), time.Now()),
			}}
		})
		if err != nil && !problem.Is(err, problem.NotFound) {
			return err
		}
	}
	var errs []error
	for _, job := range jobs {
		errs = append(errs, c.await(ctx, stopTimeout, jobTopics(job), func(view *state.View) (string, error) {
			for a := range view.AllocsByJob(namespace, job.GetName()) {
				if n := view.Node(a.GetNodeId()); n != nil && n.GetStatus() != berthv1.Node_ready && view.Job(namespace, job.GetName()) != nil {
					return "", fmt.Errorf("job %s is on node %s, which is %s", job.GetName(), n.GetName(), n.GetStatus())
				}
			}
			if view.Job(namespace, job.GetName()) != nil {
				return "job " + job.GetName() + " has not stopped", nil
			}
			return "", nil
		}))
	}
	return errors.Join(errs...)
}

// deleteVolume destroys a volume, after the backups that may have been made of it.
func (c *Controller) deleteVolume(ctx context.Context, v *berthv1.Volume) error {
	if target := v.GetSpec().GetBackup().GetTarget(); target != "" && v.GetSpec().GetRestore() == "" {
		c.deleteBackups(ctx, v.GetNodeId(), target)
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if _, err := c.Volumes.Delete(ctx, v, true, false); err != nil && !problem.Is(err, problem.NotFound) {
		return err
	}
	return nil
}

// deleteBackups only logs a failure, because a broken or append-only target must not keep the namespace forever.
// The next check deletes the backups of earlier ones too.
func (c *Controller) deleteBackups(ctx context.Context, nodeID, target string) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	if err := c.Volumes.DeleteScratchBackups(ctx, nodeID, namespace, target); err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		c.Log.Warn("cannot delete the backup of a cluster check", "target", target, "error", err)
	}
}

func (c *Controller) deleteNetwork(ctx context.Context) error {
	ref := networkkind.Network.Ref(namespace, networkName)
	if c.Store.View().Resource(ref) == nil {
		return nil
	}
	if _, err := c.Core.WriteResource(ctx, ref, nil, nil, nil); err != nil {
		return err
	}
	return c.await(ctx, stopTimeout, []state.Topic{{Table: state.TableResources}}, func(view *state.View) (string, error) {
		if r := view.Resource(ref); r != nil {
			return "the tenant network is still being deleted: " + r.GetStatus().GetReason(), nil
		}
		return "", nil
	})
}
