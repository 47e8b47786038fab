package api

import (
	"context"
	"sync"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/image/imagepolicy"
	"github.com/berthd/berth/server/state"
)

func (a *API) initImagePolicies() {
	a.imagePolicies = imagepolicy.New(imagepolicy.Config{
		Open: a.containers.Open, Decrypt: a.keyring.Decrypt, Log: a.logger,
	})
	a.registry.MustRegister(a.imagePolicies)
}

// RunImagePolicies checks existing jobs against image policies until ctx is cancelled. Only the
// leader calls it.
func (a *API) RunImagePolicies(ctx context.Context) {
	a.imagePolicies.Controller(controllers.Leader{Store: a.store, Propose: a.proposer.Propose, Log: a.logger}).Run(ctx)
}

// checkImages is the admission step that pins images and applies image policies.
func (a *API) checkImages(ctx context.Context, s *submission) error {
	o := imagepolicy.Options{DryRun: s.dryRun, Cached: s.op == opLaunch || s.op == opInject, InjectedBy: s.source}
	job, warnings, err := a.imagePolicies.Admit(ctx, s.view, s.job, o)
	if err == nil {
		s.job, s.warnings = job, append(s.warnings, warnings...)
	}
	return err
}

// AdmitScheduledRun applies image policies to the child job of a scheduled time.
func (a *API) AdmitScheduledRun(ctx context.Context, child *berthv1.Job) (*berthv1.Job, error) {
	child, _, err := a.imagePolicies.Admit(ctx, a.store.View(), child, imagepolicy.Options{Cached: true})
	return child, firstCause(err)
}

// firstCause returns one of several refusals, for places that store a single reason.
func firstCause(err error) error {
	if p := problem.From(err); p != nil && len(p.Causes) > 0 {
		return p.Causes[0]
	}
	return err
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
func (a *API) AdmitRevert(reverted *berthv1.Job) (*berthv1.Job, error) {
	view := a.store.View()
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
	a.start(func() {
		defer func() {
			select {
			case <-time.After(revertCheckTTL):
			case <-a.ctx.Done():
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.results, key)
		}()
		job, _, err := a.imagePolicies.Admit(a.ctx, view, reverted, imagepolicy.Options{Cached: true})
		c.mu.Lock()
		defer c.mu.Unlock()
		if !problem.Is(err, problem.Unavailable) {
			*result = revertResult{job, firstCause(err)}
		}
	})
	return nil, nil
}
