package api

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/controllers"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

// injectTasks is the admission step that adds the tasks of sidecars.
func (*API) injectTasks(_ context.Context, s *submission) error {
	sources := sidecar.Sources(s.view)
	for i := range sources {
		sources[i].Renew = sources[i].Renew || slices.Contains(s.renew, sources[i].Name)
	}
	job, err := sidecar.Apply(sources, s.job, s.stored())
	if err == nil {
		s.job = job
	}
	return err
}

// keepUnchangedRun returns to the stored version of a batch job if only injected tasks differ,
// because a new version would run the job again.
func (*API) keepUnchangedRun(_ context.Context, s *submission) error {
	stored := s.stored()
	batch := stored.GetType() == berthv1.Job_batch || stored.GetType() == berthv1.Job_sysbatch
	if !batch || stored.IsParent() || stored.GetStopped() || stored.Failed() {
		return nil
	}
	if own, old := s.job.WithoutInjected(), stored.WithoutInjected(); (own != s.job || old != stored) && sameSpec(own, old) {
		s.job = proto.CloneOf(stored)
	}
	return nil
}

// authorizeSidecar requires the capabilities that submitting a sidecar's tasks would need in each of
// its namespaces. The submitters of jobs need none of them.
func authorizeSidecar(ctx context.Context, spec *berthv1.Sidecar) error {
	c, namespaces := callFrom(ctx), spec.GetNamespaces()
	if c == nil {
		return nil
	}
	if len(namespaces) == 0 {
		namespaces = []string{anyNamespace}
	}
	defer func(audited string) { c.namespace = audited }(c.namespace)
	group := &berthv1.Group{Name: "*", Tasks: sidecar.NewSet(resource.Sidecar.Name, spec.GetTasks(), nil)}
	for _, namespace := range namespaces {
		if err := cmp.Or(c.require(acl.Submit, namespace, "namespaces"), c.authorizeGroup(namespace, group, acl.Sensitive), c.authorizeScrapers(group)); err != nil {
			return err
		}
	}
	return nil
}

// RunSidecars updates injected tasks until ctx is cancelled. Only the leader calls it.
func (a *API) RunSidecars(ctx context.Context) {
	sidecar.Controller(controllers.Leader{Store: a.store, Propose: a.proposer.Propose, Log: a.logger}, injectWriter{a}).Run(ctx)
}

// injectWriter implements sidecar.Writer.
type injectWriter struct{ a *API }

func (w injectWriter) UpdateInjected(ctx context.Context, stored *berthv1.Job, source sidecar.Source) error {
	job, err := source.Update(stored)
	if err != nil {
		return err
	}
	s := &submission{op: opInject, view: w.a.store.View(), job: job, source: source.Name}
	if err := w.a.admit(ctx, s); err != nil {
		return err
	}
	if job, err = source.Merge(stored, s.job); err != nil {
		return err
	}
	_, err = jobService{a: w.a}.proposeJob(ctx, registration{job: job, stored: stored, updatedBy: source.Name}, true, stored.GetSpecRevision())
	return err
}

func (w injectWriter) CheckInjected(ctx context.Context, updated *berthv1.Job, source sidecar.Source) error {
	return w.a.admit(ctx, &submission{op: opInject, dryRun: true, view: w.a.store.View(), job: updated, source: source.Name})
}

func (w injectWriter) Evaluate(ctx context.Context, job *berthv1.Job) error {
	_, err := w.a.evaluate(ctx, job, berthv1.Evaluation_requested)
	return err
}
