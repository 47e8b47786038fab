package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// webhookOperations names the operations as AdmissionRequest.operation does.
var webhookOperations = map[operation]string{opSubmit: "submit", opRevert: "revert", opScale: "scale", opLaunch: "dispatch"}

// callWebhooks is the admission step that asks the operators' webhooks.
func (a *API) callWebhooks(ctx context.Context, s *submission) error {
	q := &berthv1.AdmissionRequest{Operation: webhookOperations[s.op], DryRun: s.dryRun, Job: s.job, Previous: s.stored()}
	if c := callFrom(ctx); c != nil {
		q.CallerKind, q.CallerName = c.principal.Kind.String(), c.principal.Name
	}
	warnings, err := a.webhooks.Review(ctx, s.view, q)
	s.warnings = append(s.warnings, warnings...)
	return err
}
