// Package clustercheck runs the resources of the kind cluster_check on the leader. A check submits small jobs in a
// scratch namespace, runs the tests of package probe in them, and writes its report to the resource's status.
//
// One check runs at a time, because two would distort each other's measurements. Its progress is only in memory: a new
// leader deletes what the scratch namespace holds, and starts the check again.
package clustercheck

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// tick is the interval at which a running check publishes its report, and a waiting one asks for its turn.
	tick = time.Second
	// cleanupRetry is the delay before another attempt to delete what a check has left.
	cleanupRetry = time.Minute
	// keptReports is the number of finished checks that are kept. Older ones stay, up to maxReports, while they have
	// the latest failure of a node.
	keptReports, maxReports = 20, 100
	// hostsOnlyLevel is the feature level of ClusterCheck.hosts_only.
	hostsOnlyLevel = 5
)

// Volumes is the part of the storage feature that the tests of pools and backups use.
type Volumes interface {
	Create(ctx context.Context, namespace, name string, spec *berthv1.VolumeSpec, node *berthv1.Node, dryRun bool) (*berthv1.Volume, error)
	Delete(ctx context.Context, v *berthv1.Volume, purge, force bool) (dataKept bool, err error)
	Backup(ctx context.Context, v *berthv1.Volume, target string) (*berthv1.VolumeBackup, error)
	DeleteScratchBackups(ctx context.Context, nodeID, namespace, target string) error
}

// Controller runs cluster checks.
type Controller struct {
	*feature.Host
	Volumes Volumes

	// turn is held while a check uses the scratch namespace.
	turn sync.Mutex
}

// Run reconciles all checks until ctx is cancelled.
func (c *Controller) Run(ctx context.Context) {
	controllers.ForKind[*berthv1.ClusterCheck]{
		Kind: fleetkind.ClusterCheck, Name: fleetkind.ClusterCheck.Name, Apply: c.apply, Cleanup: c.cleanup,
	}.Controller(c.Leader()).Run(ctx)
}

// Require returns the report of the check with a name, and first creates that check for one node if it is missing.
func (c *Controller) Require(ctx context.Context, name, node string) (*berthv1.ClusterCheckStatus, error) {
	ref := fleetkind.ClusterCheck.Ref("", name)
	if view := c.Store.View(); view.Resource(ref) == nil {
		spec := &berthv1.ClusterCheck{Nodes: []string{node}, HostsOnly: view.FeatureLevel() >= hostsOnlyLevel}
		if _, err := c.Core.WriteResource(ctx, ref, spec, new(uint64), nil); err != nil {
			return nil, err
		}
	}
	return fleetkind.CheckStatus(c.Store.View().Resource(ref)), nil
}

func (c *Controller) apply(ctx context.Context, r *berthv1.Resource, spec *berthv1.ClusterCheck, out *berthv1.ResourceStatus) (time.Duration, error) {
	finished := fleetkind.CheckStatus(r).GetEndTime() != nil
	if finished && c.scratch() == nil {
		return 0, nil
	}
	if !finished && hasPredecessor(c.Store.View(), r) || !c.turn.TryLock() {
		if finished {
			return 0, nil // the running check cleans up
		}
		out.Details = resource.Encode(&berthv1.ClusterCheckStatus{State: fleetkind.CheckWaiting, Message: "waiting for an earlier check"})
		return tick, nil
	}
	defer c.turn.Unlock()
	if !finished {
		report, err := c.check(ctx, r, spec)
		if err != nil {
			return 0, ctx.Err() // the check was deleted, or the term has ended
		}
		defer func() { out.Details = resource.Encode(report.final(time.Now())) }() // a finished check has cleaned up
	}
	if err := c.clean(ctx); err != nil {
		out.Ready, out.Reason = false, clip("cannot clean up yet: "+err.Error())
		return cleanupRetry, nil
	}
	c.prune(ctx)
	return 0, nil
}

// hasPredecessor reports whether an older check has yet to run.
func hasPredecessor(view *state.View, r *berthv1.Resource) bool {
	for other := range view.Resources(r.GetKind(), "") {
		broken := other.GetStatus() != nil && !other.GetStatus().GetReady()
		if other.GetCreateRevision() < r.GetCreateRevision() && other.GetDeleteTime() == nil && !broken && !isFinished(other) {
			return true
		}
	}
	return false
}

// isFinished avoids decoding a whole report.
func isFinished(r *berthv1.Resource) bool {
	return r.GetStatus().GetDetails().GetFields()["end_time"] != nil
}

// check runs the tests, and publishes their progress. It returns an error if it was interrupted.
func (c *Controller) check(ctx context.Context, r *berthv1.Resource, spec *berthv1.ClusterCheck) (*report, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var publisher sync.WaitGroup
	defer publisher.Wait()
	defer cancel(nil)
	t := newRun(c, r)
	publisher.Go(func() {
		for published := (*berthv1.ClusterCheckStatus)(nil); ctx.Err() == nil; delay.Sleep(ctx, tick) {
			if now := c.Store.View().Resource(r.Ref()); now.GetCreateRevision() != r.GetCreateRevision() || now.GetDeleteTime() != nil {
				cancel(errors.New("the check was deleted"))
			} else if status := t.report.status(); !proto.Equal(status, published) && c.publish(ctx, r, status) == nil {
				published = status
			}
		}
	})
	t.run(ctx, spec)
	return t.report, context.Cause(ctx)
}

func (c *Controller) publish(ctx context.Context, r *berthv1.Resource, report *berthv1.ClusterCheckStatus) error {
	status := &berthv1.ResourceStatus{ObservedGeneration: r.GetGeneration(), Ready: true, Details: resource.Encode(report)}
	return c.commit(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
			Ref: r.Ref(), Check: true, CheckRevision: r.GetSpecRevision(), Change: &berthv1.ResourceChanged_Status{Status: status},
		}}
	})
}

func (c *Controller) commit(ctx context.Context, set func(*berthv1.LogEntry)) error {
	return controllers.Commit(ctx, c.Proposer, set)
}

func (c *Controller) cleanup(ctx context.Context, _ *berthv1.Resource, _ *berthv1.ClusterCheck) error {
	if !c.turn.TryLock() {
		return nil // the running check cleans up
	}
	defer c.turn.Unlock()
	return c.clean(ctx)
}

// prune deletes old reports. The next check repeats it after a failure.
func (c *Controller) prune(ctx context.Context) {
	view := c.Store.View()
	open := openFailures(view)
	for i, r := range finishedChecks(view) {
		needed := slices.ContainsFunc(open, func(f failure) bool { return f.check.GetName() == r.GetName() })
		if i+1 >= maxReports || i+1 >= keptReports && !needed { // the caller's report is not stored yet
			_, _ = c.Core.WriteResource(ctx, r.Ref(), nil, nil, nil)
		}
	}
}
