package workload

import (
	"context"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

// injectTasks is the admission step that adds the tasks of sidecars.
func injectTasks(_ context.Context, s *feature.Submission) error {
	if s.Owner != "" {
		return nil
	}
	sources := sidecar.Sources(s.View)
	for i := range sources {
		sources[i].Renew = sources[i].Renew || slices.Contains(s.Renew, sources[i].Name)
	}
	job, err := sidecar.Apply(sources, s.Job, s.Stored())
	if err == nil {
		s.Job = job
	}
	return err
}

// UpdateInjected implements sidecar.Writer.
func (a *Service) UpdateInjected(ctx context.Context, stored *berthv1.Job, source sidecar.Source) error {
	job, err := source.Update(stored)
	if err != nil {
		return err
	}
	s := &feature.Submission{Op: feature.OpInject, View: a.Store.View(), Job: job, Source: source.Name}
	if err := a.Core.Admit(ctx, s); err != nil {
		return err
	}
	if job, err = source.Merge(stored, s.Job); err != nil {
		return err
	}
	return a.Core.UpdateJob(ctx, job, stored, source.Name)
}

// CheckInjected implements sidecar.Writer.
func (a *Service) CheckInjected(ctx context.Context, updated *berthv1.Job, source sidecar.Source) error {
	return a.Core.Admit(ctx, &feature.Submission{Op: feature.OpInject, DryRun: true, View: a.Store.View(), Job: updated, Source: source.Name})
}

// Evaluate implements sidecar.Writer.
func (a *Service) Evaluate(ctx context.Context, job *berthv1.Job) error {
	_, err := a.Backend.Evaluate(ctx, job, berthv1.Evaluation_requested)
	return err
}
