// Package runas binds the jobs that set run_as_submitter to their submitter's Unix identity, and decides
// who else may act on them.
package runas

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

const field = "job.run_as_submitter"

// Feature declares the feature.
func Feature(h *feature.Host) feature.Feature {
	return feature.Feature{
		Admission: []feature.Step{
			{Phase: feature.Prepare, On: feature.OpSubmit | feature.OpRevert, Run: bind},
			{Phase: feature.Prepare, On: feature.OpLaunch | feature.OpScale, Run: admitMore},
			// After the project's default network, and before the limits.
			{Phase: feature.Validate, On: feature.OpAny &^ feature.OpInject, Run: isolate},
		},
		Kinds:  map[string]feature.KindRules{fleetkind.NodePool.Name: {Admit: checkPool}},
		Loops:  map[string]func(context.Context){"unix-users": func(ctx context.Context) { revoker(h).Run(ctx) }},
		Health: feature.HealthSource{Find: findOutdated},
	}
}

// Anonymous reports whether access control admits the caller without credentials.
func Anonymous(ctx context.Context) bool {
	return rpc.TokenOf(ctx) == nil && rpc.UserOf(ctx) == nil && rpc.PermissionsOf(ctx).Holds(acl.Admin, "")
}

// Authorize returns an error unless the caller may run code in a job or start more of it. That is its user,
// and callers who could run a task as any user with any host directory anyway.
func Authorize(ctx context.Context, job *berthv1.Job) error {
	id := job.GetUnixUser().GetUserId()
	if !job.GetRunAsSubmitter() || id != "" && id == rpc.UserOf(ctx).GetId() || ControlsOthers(ctx, job.GetNamespace()) {
		return nil
	}
	return errOtherUser(job)
}

// ControlsOthers reports whether Authorize admits the caller to the jobs of all users in a namespace.
func ControlsOthers(ctx context.Context, namespace string) bool {
	return rpc.PermissionsOf(ctx).Allows(acl.Privileged|acl.HostMount, namespace)
}

// admitMore admits more instances or a child of a stored job, which keep that job's identity.
func admitMore(ctx context.Context, s *feature.Submission) error {
	if s.Job.GetRunAsSubmitter() && rpc.CallerOf(ctx) == nil { // a maintenance, which no caller's permissions limit
		return problem.New(problem.Denied, field, "job %q runs as user %q, so the cluster cannot start it", s.Job.GetName(), s.Job.GetUnixUser().GetName()).
			WithRemedy("use a job without run_as_submitter")
	}
	if err := Authorize(ctx, s.Job); err != nil {
		return err
	}
	if lost := lostRight(s.View, s.Job); lost != "" {
		return problem.New(problem.Denied, field, "job %q has %s", s.Job.GetName(), lost).WithRemedy("submit the job again")
	}
	return nil
}

func errOtherUser(job *berthv1.Job) *problem.Error {
	return problem.New(problem.Denied, "", "permission denied: job %q runs as user %q", job.GetName(), job.GetUnixUser().GetName())
}

// bind sets Job.unix_user.
func bind(ctx context.Context, s *feature.Submission) error {
	stored := s.Stored()
	if stored != nil && stored.GetRunAsSubmitter() != s.Job.GetRunAsSubmitter() { // otherwise a revert could change the user
		return problem.New(problem.Conflict, field, "the setting of job %q cannot change", stored.GetName()).WithRemedy("purge the job first, or use another name")
	}
	if !s.Job.GetRunAsSubmitter() {
		return nil
	}
	if stored != nil && stored.GetUnixUser().GetUserId() != rpc.UserOf(ctx).GetId() {
		return errOtherUser(stored).WithRemedy("only that user can change it; purge it, or use another name")
	}
	stated := s.Sent.GetUnixUser()
	if stated == nil {
		stated = stored.GetUnixUser()
	}
	u, err := Identity(ctx, s.View, s.Job.GetNodePool(), stated)
	if err != nil {
		return err
	}
	s.Job = proto.CloneOf(s.Job)
	s.Job.UnixUser = u
	return checkTasks(s.Job)
}

// Identity returns the account of the caller's jobs in a node pool. stated is the client's own identity,
// which counts only without access control.
func Identity(ctx context.Context, view *state.View, pool string, stated *berthv1.UnixUser) (*berthv1.UnixUser, error) {
	var u *berthv1.UnixUser
	switch user, id := rpc.UserOf(ctx), rpc.UserOf(ctx).GetUnix(); {
	case id != nil:
		u = &berthv1.UnixUser{UserId: user.GetId(), Name: user.GetName(), Uid: id.GetUid(), Gid: id.GetGid(), Groups: id.GetGroups(), Home: id.GetHome()}
	case user != nil:
		return nil, problem.New(problem.Denied, field, "user %q has no Unix identity", user.GetName()).
			WithRemedy("ask an administrator to run berth user update %s -unix UID:GID", user.GetName())
	case !Anonymous(ctx):
		return nil, problem.New(problem.Denied, field, "the token belongs to no user, so it has no Unix identity").WithRemedy("log in with berth login")
	case stated == nil:
		return nil, problem.New(problem.Invalid, field, "the cluster has no access control, and the client stated no identity").WithRemedy("set unix_user, as the berth command does")
	default:
		if err := unixuser.CheckStated(stated); err != nil {
			return nil, err
		}
		u = proto.CloneOf(stated)
		u.UserId = ""
	}
	if dirs := SharedDirectories(view, pool); len(dirs) > 0 {
		u.SharedDirectories = dirs
	} else if !Anonymous(ctx) {
		return nil, problem.New(problem.Invalid, field, "node pool %q has no shared directories", pool).
			WithRemedy("choose a pool that berth slurm sinfo lists, or ask an operator to set shared_directories in its node_pool")
	}
	u.SharedDirectories = slices.Compact(slices.Sorted(slices.Values(u.GetSharedDirectories()))) // parents first
	return u, nil
}

// SharedDirectories returns those of a node pool.
func SharedDirectories(view *state.View, pool string) []string {
	return fleetkind.PoolPolicy(view.Resource, pool).GetSharedDirectories()
}
