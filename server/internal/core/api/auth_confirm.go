package api

import (
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/restored"
)

// confirmBatch limits the credentials per log entry, to stay well below fsm.MaxEntry.
const confirmBatch = 500

func (s authService) ListUnconfirmedCredentials(context.Context, *berthv1.ListUnconfirmedCredentialsRequest) (*berthv1.UnconfirmedCredentials, error) {
	return &berthv1.UnconfirmedCredentials{Credentials: restored.Unconfirmed(s.a.store.View(), time.Now())}, nil
}

func (s authService) ConfirmCredentials(ctx context.Context, q *berthv1.ConfirmCredentialsRequest) (*berthv1.UnconfirmedCredentials, error) {
	selected, err := restored.Select(restored.Unconfirmed(s.a.store.View(), time.Now()), q.GetCredentials())
	if err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(selected, confirmBatch) {
		confirmed := &berthv1.UnconfirmedCredentials{}
		for _, c := range batch {
			confirmed.Credentials = append(confirmed.Credentials, &berthv1.UnconfirmedCredential{Kind: c.GetKind(), Id: c.GetId()})
		}
		if _, err := s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_CredentialsConfirmed{CredentialsConfirmed: confirmed}
		}); err != nil {
			return nil, err
		}
	}
	return &berthv1.UnconfirmedCredentials{Credentials: selected}, nil
}
