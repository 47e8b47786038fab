package client

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkFeatures rejects a request with fields that the server is too old to support. Without this
// check, the server would accept the request and ignore those fields.
func checkFeatures(ctx context.Context, conn grpc.ClientConnInterface, req any) error {
	m, ok := req.(proto.Message)
	if !ok {
		return nil
	}
	need := berthv1.RequirementOf(m)
	if need.Level <= berthv1.BaseFeatureLevel {
		return nil
	}
	v, err := berthv1.NewStatusServiceClient(conn).GetVersion(ctx, &berthv1.GetVersionRequest{})
	if err != nil || v.GetFeatureLevel() >= need.Level {
		return err
	}
	return problem.New(problem.Unsupported, "", "%s needs feature level %d on every server, but this server supports level %d",
		need.Feature, need.Level, max(v.GetFeatureLevel(), berthv1.BaseFeatureLevel)).WithRemedy("upgrade the servers, then try again")
}
