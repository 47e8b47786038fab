package api

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
)

// prepareDebug replaces start.DebugImage with the reference that admission has verified, and has the node pull it.
func (a *API) prepareDebug(ctx context.Context, start *berthv1.ExecStart) error {
	alloc, job, _, err := a.backend.LocateTask(ctx, start.GetAllocId(), &start.Task)
	if err != nil {
		return err
	}
	task, err := a.admitDebugImage(ctx, job, alloc.GetGroup(), start.GetTask(), start.GetDebugImage())
	if err != nil {
		if p := *problem.From(feature.FirstCause(err)); strings.HasSuffix(p.Field, "["+start.GetTask()+"].config.image") {
			p.Field = "debug_image"
			return &p
		}
		return err
	}
	start.DebugImage = task.GetConfig().GetFields()["image"].GetStringValue()
	// A node can read only the images of its tasks and of its prefetches.
	pull, err := a.backend.OpenAlloc(ctx, &start.AllocId, nil, rpc.EveryTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Prefetch{Prefetch: &berthv1.PrefetchOrder{
		Namespace: job.GetNamespace(),
		Job: &berthv1.Job{
			Namespace: job.GetNamespace(), NamespaceId: job.GetNamespaceId(), Name: job.GetName(), ByTenant: job.GetByTenant() || rpc.IsTenant(ctx),
			Groups: []*berthv1.Group{{Name: alloc.GetGroup(), Tasks: []*berthv1.Task{task}}},
		},
	}}})
	if err != nil {
		return err
	}
	defer pull.Close()
	return rpc.Drain(ctx, pull, func(*berthv1.StreamFrame) error { return nil })
}

// admitDebugImage returns a task as the cluster would run it if the caller submitted its job with another image.
func (a *API) admitDebugImage(ctx context.Context, job *berthv1.Job, group, name, image string) (*berthv1.Task, error) {
	job = proto.CloneOf(job)
	task := job.GroupNamed(group).TaskNamed(name)
	if task.GetDriver() != "container" {
		return nil, problem.New(problem.Unsupported, "task", "task %q has no image, so it is not a container", name).WithRemedy("use berth exec")
	}
	if task.IsInjected() || job.GetOwner() != "" {
		return nil, problem.New(problem.Unsupported, "task", "task %q is not a container that a job spec declares", name).WithRemedy("use berth exec")
	}
	if c := callFrom(ctx); c != nil {
		if err := c.Require(acl.Submit, job.GetNamespace(), "debug_image"); err != nil {
			return nil, err
		}
	}
	if strings.Contains(image, "${") {
		return nil, problem.New(problem.Invalid, "debug_image", "the image must not contain a variable")
	}
	config := task.GetConfig().GetFields()
	if !sameRegistry(config["image"].GetStringValue(), image) {
		delete(config, "auth_variable")
	}
	if config["pull_policy"].GetStringValue() == "never" {
		delete(config, "pull_policy")
	}
	config["image"] = structpb.NewStringValue(image)
	if _, err := canonical(job); err != nil {
		return nil, err
	}
	// Like a revert, this checks a job that has been admitted before, and writes nothing.
	sub := &feature.Submission{Op: feature.OpRevert, DryRun: true, View: a.store.View(), Job: job}
	if err := a.admit(ctx, sub); err != nil {
		return nil, err
	}
	return cmp.Or(sub.Job.GroupNamed(group).TaskNamed(name), task), nil
}

// sameRegistry reports whether the credentials for one image reference would go to the same host with another.
func sameRegistry(a, b string) bool {
	host, _, ok := strings.Cut(a, "/")
	return ok && strings.HasPrefix(b, host+"/")
}
