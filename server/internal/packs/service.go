package packs

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/peers"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/security/specsecret"
)

// packService installs and operates packs.
type packService struct {
	berthv1.UnimplementedPackServiceServer
	a       *feature.Host
	manager *Manager
}

// Feature declares the feature. It completes c with what the host provides.
func Feature(h *feature.Host, c Config) feature.Feature {
	c.Store, c.Log, c.Dial = h.Store, h.Log, h.Core.Dial
	c.Limits = func(ctx context.Context, namespace string) *berthv1.Limits {
		return rpc.LimitsOf(ctx, h.Store.View(), namespace)
	}
	c.Network = func(ctx context.Context, namespace string) securitykind.NetworkRights {
		return rpc.NetworkRightsOf(ctx, h.Store.View(), namespace)
	}
	c.Decrypt = h.Keyring.Decrypt
	c.WriteVariable = func(ctx context.Context, v *berthv1.Variable, revision uint64) error {
		v.ModifyTime = timestamppb.Now()
		return h.Keyring.Write(ctx, v, func(stored *berthv1.Variable) error {
			return controllers.Commit(ctx, h.Proposer, func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_VariableSet{VariableSet: &berthv1.VariableSet{Variable: stored, Check: true, CheckRevision: revision}}
			})
		})
	}
	c.Write = func(ctx context.Context, ref *berthv1.ResourceRef, spec proto.Message, check *uint64) (uint64, error) {
		var maxCount *uint32
		if ref.GetKind() == packkind.Pack.Name || ref.GetKind() == packkind.PackRelease.Name { // these bound the archives
			maxCount = securitykind.MaxCount(c.Limits(ctx, ref.GetNamespace()), ref.GetKind())
		}
		return h.Core.WriteResource(ctx, ref, spec, check, maxCount)
	}
	m := New(c)
	return feature.Feature{
		Health: m.health(),

		Permissions: permissions,
		Register: func(r grpc.ServiceRegistrar) {
			berthv1.RegisterPackServiceServer(r, packService{a: h, manager: m})
			berthv1.RegisterCatalogueServiceServer(r, catalogueService{a: h, manager: m})
		},
		Loops:         map[string]func(context.Context){"pack-updates": m.security.run, "pack-stores": m.watchStores},
		Metrics:       []prometheus.Collector{m.Operations},
		LeaderMetrics: func(*state.View, func(string) bool) []prometheus.Collector { return []prometheus.Collector{m} },
	}
}

func (s packService) ListCatalogue(ctx context.Context, q *berthv1.ListCatalogueRequest) (*berthv1.ListCatalogueResponse, error) {
	namespace := rpc.NamespaceOf(q)
	if namespace == "*" || !rpc.PermissionsOf(ctx).Allows(acl.Read, namespace) {
		namespace = ""
	}
	all, err := listCatalogue(s.a.Store.View(), namespace, q.GetReference())
	return &berthv1.ListCatalogueResponse{Packs: all}, err
}

func (s packService) ListPacks(ctx context.Context, q *berthv1.ListPacksRequest) (*berthv1.ListPacksResponse, error) {
	all, err := s.manager.List(s.a.Core.AsCaller(ctx), rpc.NamespaceOf(q), q.GetAll())
	return &berthv1.ListPacksResponse{Packs: all}, err
}

func (s packService) GetPack(ctx context.Context, q *berthv1.GetPackRequest) (*berthv1.PackStatus, error) {
	return s.manager.Status(s.a.Core.AsCaller(ctx), rpc.NamespaceOf(q), q.GetName())
}

func (s packService) ChangePack(q *berthv1.ChangePackRequest, stream grpc.ServerStreamingServer[berthv1.PackProgress]) error {
	if err := specsecret.CheckComplete(q); err != nil {
		return err
	}
	ctx, user := stream.Context(), ""
	if p := identity.FromContext(ctx); p.Kind != identity.Anonymous {
		user = p.Name
	}
	// The next leader does not know this server's locks.
	address, _ := s.a.Leadership.Leader()
	return peers.WhileLeader(s.a.Core.AsCaller(ctx), address, s.a.Leadership.Leader, func(ctx context.Context) error {
		return s.manager.Change(ctx, rpc.NamespaceOf(q), user, q, progressTo(stream))
	})
}

func (s packService) RunPackAction(q *berthv1.RunPackActionRequest, stream grpc.ServerStreamingServer[berthv1.PackProgress]) error {
	return s.manager.RunAction(s.a.Core.AsCaller(stream.Context()), rpc.NamespaceOf(q), q, progressTo(stream))
}

func progressTo(stream grpc.ServerStreamingServer[berthv1.PackProgress]) func(*berthv1.PackProgress) {
	return func(p *berthv1.PackProgress) { _ = stream.Send(p) } // a broken stream cancels its context
}
