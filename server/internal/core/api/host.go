package api

import (
	"cmp"
	"context"
	"net"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/features"
	"github.com/berthd/berth/server/internal/image"
	"github.com/berthd/berth/server/internal/security/people"
	"github.com/berthd/berth/server/internal/security/spiffe"
	"github.com/berthd/berth/server/internal/storage/clusterbackup"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/traffic"
)

// initFeatures creates the features, and registers their permissions, admission steps and metrics.
func (a *API) initFeatures(c Config) {
	a.backend = &rpc.Backend{
		Store: a.store, Log: a.logger, Leadership: a.leadership, Proposer: a.proposer.Propose,
		Require: a.require, LeaderAlloc: a.leaderAlloc, OnLeader: a.onLeaderOnce, Lifetime: a.ctx, Go: a.start,
		Open: func(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (rpc.Stream, error) {
			return a.streams.Open(ctx, nodeID, order)
		},
	}
	authority := cmp.Or(c.SPIFFE, spiffe.New(spiffe.Config{Store: a.store, Propose: a.proposer.Propose, Keyring: a.keyring}))
	host := &feature.Host{Backend: a.backend, Core: core{a}, Keyring: a.keyring, Telemetry: a.telemetry, Registry: a.registry}
	a.features = features.New(host, features.Config{
		Images:  image.Config{Files: c.Images, Keeper: c.ImageKeeper, Builder: c.ImageBuilder},
		Traffic: traffic.Config{SPIFFE: authority, Peering: c.Peering},
		People:  people.Config{Rules: a.auth.rules, Directory: a.auth.directory, HasOIDC: c.Auth.OIDC != nil, ConsoleURL: c.Auth.ConsoleURL, TLS: c.ServerTLS != nil},
		Cluster: a.cluster, History: c.History, Leader: c.Leader, OnDemandOVN: c.OnDemandOVN,
		Health: feature.HealthSource{Find: a.findProblems},

		ClusterBackup: clusterbackup.Config{SaveState: a.raft.Save, Keys: a.serverKeys, Images: c.ImageKeeper, Development: c.Development},
	})
	a.permissions = a.features.Permissions(corePermissions)
	a.admission = a.features.Admission(coreAdmission()...)
	for _, f := range a.features.All {
		a.registry.MustRegister(f.Metrics...)
	}
}

// require implements rpc.Backend.Require.
func (a *API) require(r berthv1.Requirement) error {
	if a.checkLevel == nil {
		return nil
	}
	return a.checkLevel(r)
}

// LeaderLoops returns the loops that the leader runs in each term, by name.
func (a *API) LeaderLoops() map[string]func(context.Context) { return a.features.Loops() }

// AdmitScheduledRun applies the limits of batch jobs, the failure margin and image policies to the child job of a scheduled time.
func (a *API) AdmitScheduledRun(ctx context.Context, child *berthv1.Job) (*berthv1.Job, error) {
	s := &feature.Submission{Op: feature.OpLaunch, View: a.store.View(), Job: child}
	if err := limitBatchJob(ctx, s); err != nil {
		return nil, err
	}
	if err := a.features.Fleet.Margin.Admit(ctx, s); err != nil {
		return nil, err
	}
	return a.features.Image.AdmitScheduledRun(ctx, s.Job)
}

// AdmitRevert applies limits and image policies to the job version of an automatic revert. It never blocks, and
// returns nil, nil until the result is known.
func (a *API) AdmitRevert(reverted *berthv1.Job) (*berthv1.Job, error) {
	reverted, err := a.limitRevert(reverted)
	if err != nil {
		return nil, feature.FirstCause(err)
	}
	return a.features.Image.AdmitRevert(reverted)
}

// core implements feature.Core.
type core struct{ a *API }

func (c core) Admit(ctx context.Context, s *feature.Submission) error { return c.a.admit(ctx, s) }

func (c core) UpdateJob(ctx context.Context, job, stored *berthv1.Job, updatedBy string) error {
	_, err := jobService{a: c.a}.proposeJob(ctx, registration{job: job, stored: stored, updatedBy: updatedBy}, true, stored.GetSpecRevision())
	return err
}

func (c core) SubmitJob(ctx context.Context, sent, stored *berthv1.Job, dryRun bool) (*berthv1.Job, []string, error) {
	job, _, err := c.a.acceptJob(ctx, sent)
	if err != nil {
		return nil, nil, err
	}
	if !dryRun {
		resp, err := jobService{a: c.a}.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: sent, Check: true, CheckRevision: stored.GetSpecRevision()})
		return job, resp.GetWarnings(), err
	}
	s := &feature.Submission{Op: feature.OpSubmit, DryRun: true, View: c.a.store.View(), Job: job, Sent: sent}
	if err := c.a.admit(ctx, s); err != nil || sameSpec(s.Job, stored) {
		return nil, nil, err
	}
	if err := c.a.checkKeepsDisks(ctx, s.Job, stored); err != nil {
		return nil, nil, err
	}
	if err := c.a.checkProtectedVersion(ctx, s.Job, stored); err != nil {
		return nil, nil, err
	}
	return s.Job, append(s.Warnings, lineage.Warnings(s.View, s.Job)...), nil
}

func (c core) PlanJob(ctx context.Context, job *berthv1.Job) ([]*berthv1.GroupOutcome, error) {
	job, stored := proto.CloneOf(job), c.a.store.View().Job(job.GetNamespace(), job.GetName())
	job.Version = stored.GetVersion() + 1
	job.InheritCounts(stored)
	return c.a.planner.DryRun(ctx, job)
}

func (c core) Queue(ctx context.Context) (*berthv1.Queue, error) {
	if reporter, ok := c.a.planner.(QueueReporter); ok {
		return reporter.Queue(ctx)
	}
	return nil, nil
}

func (c core) PowerAlloc(ctx context.Context, q *berthv1.PowerAllocRequest) error {
	_, err := allocService{a: c.a}.power(ctx, q, true)
	return err
}

func (c core) SetResource(ctx context.Context, q *berthv1.SetResourceRequest) (*berthv1.SetResourceResponse, error) {
	return resourceService{a: c.a}.SetResource(ctx, q)
}

func (c core) Autoscale(ctx context.Context, job *berthv1.Job, event *berthv1.ScalingEvent) error {
	_, _, err := c.a.scaleInPlace(ctx, feature.OpAutoscale, job, event)
	return err
}

func (c core) JobHealth(view *state.View, job *berthv1.Job) *berthv1.JobHealth {
	return c.a.JobHealth(view, job)
}

func (c core) StopAlloc(ctx context.Context, q *berthv1.StopAllocRequest) (*berthv1.StopAllocResponse, error) {
	return allocService{a: c.a}.StopAlloc(ctx, q)
}

func (c core) Migrate(ctx context.Context, a *berthv1.Alloc, nodeID string) error {
	_, err := c.a.planner.Migrate(ctx, a, nodeID, false)
	return err
}

func (c core) Dial(ctx context.Context, _ string) (net.Conn, error) { return c.a.pipe.DialContext(ctx) }

func (c core) AuthEnforced() bool { return c.a.auth.EffectiveMode() == AuthEnforce }

func (c core) Members() []*berthv1.Member { return c.a.gossip.Members() }

func (c core) RaftStatus(ctx context.Context) (*berthv1.GetRaftResponse, error) {
	return c.a.raft.Status(ctx)
}

func (core) AsCaller(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(outgoing(ctx))
	md.Delete(forwardedKey)
	return metadata.NewOutgoingContext(ctx, md)
}

func (c core) WriteResource(ctx context.Context, ref *berthv1.ResourceRef, spec proto.Message, check *uint64, maxCount *uint32) (uint64, error) {
	service, kind := resourceService{a: c.a}, resource.Lookup(ref.GetKind())
	change := &berthv1.ResourceChanged{Ref: ref, Change: &berthv1.ResourceChanged_Delete{Delete: true}}
	if check != nil {
		change.Check, change.CheckRevision = true, *check
	}
	if spec != nil {
		set, err := service.accept(kind, ref, &berthv1.SetResourceRequest{Spec: resource.Encode(spec)})
		if err != nil {
			return 0, err
		}
		set.MaxCount, set.Author = maxCount, c.a.author(ctx)
		change.Change = &berthv1.ResourceChanged_Set{Set: set}
	}
	r, err := service.change(ctx, kind, change)
	return r.GetSpecRevision(), err
}
