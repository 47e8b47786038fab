package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/network/northbound"
)

func (s networkService) TraceConnection(_ context.Context, q *berthv1.TraceConnectionRequest) (*berthv1.TraceConnectionResponse, error) {
	return northbound.Trace(s.a.store.View(), namespaceOf(q), q)
}
