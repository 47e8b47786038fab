package image

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagepolicy"
	"github.com/berthd/berth/server/internal/security/acl"
)

// checkImages is the admission step that pins images and applies image policies.
func (a *Service) checkImages(ctx context.Context, s *feature.Submission) error {
	o := imagepolicy.Options{DryRun: s.DryRun, Cached: s.Op == feature.OpLaunch || s.Op == feature.OpInject, InjectedBy: s.Source}
	job, warnings, err := a.imagePolicies.Admit(ctx, s.View, s.Job, o)
	if err == nil {
		s.Job, s.Warnings = job, append(s.Warnings, warnings...)
	}
	return err
}

// AdmitScheduledRun applies image policies to the child job of a scheduled time.
func (a *Service) AdmitScheduledRun(ctx context.Context, child *berthv1.Job) (*berthv1.Job, error) {
	child, _, err := a.imagePolicies.Admit(ctx, a.Store.View(), child, imagepolicy.Options{Cached: true})
	return child, feature.FirstCause(err)
}

// revertCheckTTL is how long the result of a check waits for the plan loop, and the delay before a
// registry that was unreachable is tried again.
const revertCheckTTL = 5 * time.Second

// revertChecks holds the checks of automatic reverts.
type revertChecks struct {
	mu      sync.Mutex
	results map[revertKey]*revertResult
}

type revertKey struct {
	job            string
	createRevision uint64
	version        uint64
}

// revertResult is zero while the check runs, and if a registry was unreachable.
type revertResult struct {
	job *berthv1.Job
	err error
}

// AdmitRevert applies image policies to the job version of an automatic revert. It never blocks,
// because the plan loop calls it. It returns nil, nil until the result is known.
func (a *Service) AdmitRevert(reverted *berthv1.Job) (*berthv1.Job, error) {
	view := a.Store.View()
	if !imagepolicy.Applies(view, reverted) {
		return reverted, nil
	}
	c := &a.revertChecks
	key := revertKey{state.JobKey(reverted.GetNamespace(), reverted.GetName()), reverted.GetCreateRevision(), reverted.GetVersion()}
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.results[key]; r != nil {
		return r.job, r.err
	}
	if c.results == nil {
		c.results = map[revertKey]*revertResult{}
	}
	result := &revertResult{}
	c.results[key] = result
	a.Go(func() {
		defer func() {
			delay.Sleep(a.Lifetime, revertCheckTTL)
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.results, key)
		}()
		job, _, err := a.imagePolicies.Admit(a.Lifetime, view, reverted, imagepolicy.Options{Cached: true})
		c.mu.Lock()
		defer c.mu.Unlock()
		if !problem.Is(err, problem.Unavailable) {
			*result = revertResult{job, feature.FirstCause(err)}
		}
	})
	return nil, nil
}

// CheckPackSource checks a pack's artifact as if it were the image of a job.
func (a *Service) CheckPackSource(ctx context.Context, namespace, reference, authVariable string) ([]string, error) {
	if authVariable != "" && !rpc.PermissionsOf(ctx).Allows(acl.SecretRead, namespace) {
		return nil, rpc.CallerOf(ctx).Denied("auth_variable", acl.SecretRead, "")
	}
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(reference), "auth_variable": structpb.NewStringValue(authVariable)}}
	job := &berthv1.Job{Namespace: namespace, Name: "pack", Groups: []*berthv1.Group{{Name: "pack", Tasks: []*berthv1.Task{{Name: "source", Driver: "container", Config: config}}}}}
	job.ByTenant = rpc.IsTenant(ctx)
	_, warnings, err := a.imagePolicies.Admit(ctx, a.Store.View(), job, imagepolicy.Options{})
	if err != nil {
		p := *problem.From(feature.FirstCause(err))
		p.Field = "source"
		return nil, &p
	}
	return warnings, nil
}
