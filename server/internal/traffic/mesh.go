package traffic

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// meshService reports calls between services, and manages the CA of X.509 identities.
type meshService struct {
	berthv1.UnimplementedMeshServiceServer
	a *service
}

func (s meshService) ListCalls(_ context.Context, q *berthv1.ListCallsRequest) (*berthv1.ListCallsResponse, error) {
	window, namespace, view := cmp.Or(q.GetWindow().AsDuration(), time.Minute), rpc.NamespaceOf(q), s.a.Store.View()
	if window < 0 || window > telemetry.CallRetention {
		return nil, problem.New(problem.Invalid, "window", "invalid window %s", window).WithRemedy("use a positive duration of at most 1h")
	}
	calls, jobs := s.a.Telemetry.Calls(namespace, time.Now(), window), map[string][]string{}
	for _, c := range calls {
		if c.GetNamespace() != namespace {
			continue
		}
		names, known := jobs[c.GetService()]
		if !known {
			for i := range view.ServiceInstances(namespace, c.GetService()) {
				if !slices.Contains(names, i.GetJob()) {
					names = append(names, i.GetJob())
				}
			}
			slices.Sort(names)
		}
		c.Jobs, jobs[c.GetService()] = names, names
	}
	return &berthv1.ListCallsResponse{Window: durationpb.New(window), Calls: calls}, nil
}

func (s meshService) GetTrustBundle(context.Context, *berthv1.GetTrustBundleRequest) (*berthv1.TrustBundle, error) {
	return s.a.SPIFFE.Describe(s.a.Store.View())
}

func (s meshService) RotateTrustBundle(ctx context.Context, q *berthv1.RotateTrustBundleRequest) (*berthv1.TrustBundle, error) {
	if err := s.a.SPIFFE.Rotate(ctx, q.GetRevoke()); err != nil {
		return nil, err
	}
	return s.a.SPIFFE.Describe(s.a.Store.View())
}
