package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/conditions"
)

func (s nodeService) ClearNodeConditions(ctx context.Context, q *berthv1.ClearNodeConditionsRequest) (*berthv1.ClearNodeConditionsResponse, error) {
	frame, err := deviceService{a: s.a}.call(ctx, q.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_ClearConditions{ClearConditions: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetClearedConditions())
}

func (s nodeService) ListCrashGroups(ctx context.Context, q *berthv1.ListCrashGroupsRequest) (*berthv1.ListCrashGroupsResponse, error) {
	return rpc.Read(ctx, s.a.backend, q, []state.Topic{{Table: state.TableNodes}}, func(view *state.View) (*berthv1.ListCrashGroupsResponse, error) {
		return &berthv1.ListCrashGroupsResponse{Groups: conditions.GroupCrashes(view.Nodes(""), q.GetSignature())}, nil
	})
}
