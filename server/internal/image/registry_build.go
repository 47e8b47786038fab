package image

import (
	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/image/registry"
)

func (s registryService) BuildContainerImage(q *berthv1.BuildContainerImageRequest, stream grpc.ServerStreamingServer[berthv1.BuildProgress]) error {
	ref, err := parseImageName(q, q.GetName())
	if err != nil {
		return err
	}
	if q.GetName() != "" && (ref.Repository == "" || ref.Tag == "" || ref.Digest != "") {
		return problem.New(problem.Invalid, "name", "invalid image name %.300q", q.GetName()).WithRemedy("use REPOSITORY:TAG")
	}
	ctx := stream.Context()
	done, err := s.a.containers.Build(ctx, registry.Build{
		Ref: ref, Packages: q.GetPackages(), Maven: q.GetMaven(), Release: q.GetRelease(), Refresh: q.GetRefresh(),
		Limits:   rpc.LimitsOf(ctx, s.a.Store.View(), ref.Namespace),
		Progress: func(p *berthv1.BuildProgress) { _ = stream.Send(p) }, // a failed send cancels ctx
	})
	if err != nil {
		return err
	}
	return stream.Send(done)
}
