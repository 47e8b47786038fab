package api

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/permit"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/runas"
	"github.com/berthd/berth/server/internal/workload/slurm"
)

// authenticateSlurmJob verifies the token of a Slurm job. The job may do what its user may do as a
// developer of the job's namespace, and only in calls whose rule admits it.
func (c *call) authenticateSlurmJob(allocID, token string) error {
	view := c.api.store.View()
	alloc, job, err := slurm.VerifyToken(view, c.api.keyring, allocID, token)
	if err != nil {
		return err
	}
	if job.GetUnixUser().GetUserId() == "" {
		return problem.New(problem.Unauthenticated, "", "job %q was submitted without credentials", job.GetName())
	}
	c.principal = identity.Principal{Kind: identity.Workload, ID: alloc.GetId(), Name: alloc.GetJob(), Namespace: alloc.GetNamespace()}
	c.rights, err = c.api.auth.rules.Resolve(view, &berthv1.Token{
		Name: job.GetName(), UserId: job.GetUnixUser().GetUserId(), Policies: []string{"developer:" + job.GetNamespace()},
		ExpireTime: timestamppb.New(time.Now().Add(defaultTimeout)),
	})
	c.permissions = c.rights.Permissions
	return err
}

// drivingAlloc is like permit.OnAlloc, for a call that signals a task or runs it again.
func drivingAlloc(needs acl.Capability) permit.Rule {
	return permit.Checked(needs, func(ctx context.Context, c permit.Call, req proto.Message) error {
		alloc, err := c.AuthorizeAlloc(ctx, req, needs)
		if err != nil {
			return err
		}
		job := rpc.JobOfAlloc(c.View(), alloc)
		borrowed := job.GetOwner() != "" && job.GroupNamed(alloc.GetGroup()).MetalTask() != nil
		if borrowed && c.Permissions().Missing(acl.NodeWrite) != 0 { // the host runs the work of every project
			return problem.New(problem.Denied, "alloc_id", "permission denied: the allocation is a host of %s, and needs capability %q", job.GetOwner(), acl.NodeWrite)
		}
		return runas.Authorize(ctx, job)
	})
}

// authorizeRunAs keeps other users out of an allocation that runs as its submitter, and keeps every tenant from
// becoming another user of a node with shared directories.
func (c *call) authorizeRunAs(ctx context.Context, alloc *berthv1.Alloc, req proto.Message) error {
	view := c.api.store.View()
	job := rpc.JobOfAlloc(view, alloc)
	if err := runas.Authorize(ctx, job); err != nil {
		return err
	}
	exec, _ := req.(*berthv1.ExecFrame)
	attach, _ := req.(*berthv1.AttachFrame)
	if job.GetRunAsSubmitter() && exec.GetStart().GetUser() != "" {
		return problem.New(problem.Denied, "user", "permission denied: the commands in job %q run as user %q", job.GetName(), job.GetUnixUser().GetName())
	}
	if runas.NeedsPrivilege(view, job, job.GroupNamed(alloc.GetGroup()), cmp.Or(exec.GetStart().GetTask(), attach.GetStart().GetTask())) {
		return c.Require(acl.Privileged, alloc.GetNamespace(), "task")
	}
	return nil
}
