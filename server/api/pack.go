package api

import (
	"context"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/identity"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/image/imagepolicy"
	"github.com/berthd/berth/server/internal/packs"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/peers"
)

// packService installs and operates packs.
type packService struct {
	berthv1.UnimplementedPackServiceServer
	a *API
}

func (a *API) initPacks() {
	a.packs = packs.New(packs.Config{
		Store: a.store, Write: a.writePackResource, CheckSource: a.checkPackSource,
		CheckBackupTarget: func(namespace, name string) error {
			_, _, err := a.volumes.Target(a.store.View(), namespace, name)
			return err
		},
		Limits: func(ctx context.Context, namespace string) *berthv1.Limits {
			return limitsOf(ctx, a.store.View(), namespace)
		},
		Dial: func(ctx context.Context, _ string) (net.Conn, error) { return a.pipe.DialContext(ctx) },
	})
	a.registry.MustRegister(a.packs.Operations)
}

// asCaller returns ctx with the caller's credentials, for calls to this server's own API.
func asCaller(ctx context.Context) context.Context {
	md, _ := metadata.FromOutgoingContext(outgoing(ctx))
	md.Delete(forwardedKey)
	return metadata.NewOutgoingContext(ctx, md)
}

var catalogue = sync.OnceValues(packs.Catalogue)

func (packService) ListCatalogue(context.Context, *berthv1.ListCatalogueRequest) (*berthv1.ListCatalogueResponse, error) {
	all, err := catalogue()
	return &berthv1.ListCatalogueResponse{Packs: all}, err
}

func (s packService) ListPacks(ctx context.Context, q *berthv1.ListPacksRequest) (*berthv1.ListPacksResponse, error) {
	all, err := s.a.packs.List(asCaller(ctx), namespaceOf(q), q.GetAll())
	return &berthv1.ListPacksResponse{Packs: all}, err
}

func (s packService) GetPack(ctx context.Context, q *berthv1.GetPackRequest) (*berthv1.PackStatus, error) {
	return s.a.packs.Status(asCaller(ctx), namespaceOf(q), q.GetName())
}

func (s packService) ChangePack(q *berthv1.ChangePackRequest, stream grpc.ServerStreamingServer[berthv1.PackProgress]) error {
	if s.a.features != nil {
		if err := s.a.features(berthv1.Requirement{Level: resource.Pack.Since, Feature: "a pack"}); err != nil {
			return err
		}
	}
	ctx, user := stream.Context(), ""
	if c := callFrom(ctx); c != nil && c.principal.Kind != identity.Anonymous {
		user = c.principal.Name
	}
	// The next leader does not know this server's locks.
	address, _ := s.a.leadership.Leader()
	return peers.WhileLeader(asCaller(ctx), address, s.a.leadership.Leader, func(ctx context.Context) error {
		return s.a.packs.Change(ctx, namespaceOf(q), user, q, progressTo(stream))
	})
}

func (s packService) RunPackAction(q *berthv1.RunPackActionRequest, stream grpc.ServerStreamingServer[berthv1.PackProgress]) error {
	return s.a.packs.RunAction(asCaller(stream.Context()), namespaceOf(q), q, progressTo(stream))
}

func progressTo(stream grpc.ServerStreamingServer[berthv1.PackProgress]) func(*berthv1.PackProgress) {
	return func(p *berthv1.PackProgress) { _ = stream.Send(p) } // a broken stream cancels its context
}

// writePackResource implements packs.Config.Write.
func (a *API) writePackResource(ctx context.Context, ref *berthv1.ResourceRef, spec proto.Message, check *uint64) (uint64, error) {
	service, kind := resourceService{a: a}, resource.Lookup(ref.GetKind())
	change := &berthv1.ResourceChanged{Ref: ref, Change: &berthv1.ResourceChanged_Delete{Delete: true}}
	if check != nil {
		change.Check, change.CheckRevision = true, *check
	}
	if spec != nil {
		set, err := service.accept(kind, ref, &berthv1.SetResourceRequest{Spec: resource.Encode(spec)})
		if err != nil {
			return 0, err
		}
		if kind == resource.Pack { // its history bounds the archives
			set.MaxCount = resource.MaxCount(limitsOf(ctx, a.store.View(), ref.GetNamespace()), ref.GetKind())
		}
		change.Change = &berthv1.ResourceChanged_Set{Set: set}
	}
	r, err := service.change(ctx, kind, change)
	return r.GetSpecRevision(), err
}

// checkPackSource checks a pack's artifact as if it were the image of a job.
func (a *API) checkPackSource(ctx context.Context, namespace, reference, authVariable string) ([]string, error) {
	if authVariable != "" && !permissionsOf(ctx).Allows(acl.SecretRead, namespace) {
		return nil, callFrom(ctx).errDenied("auth_variable", acl.SecretRead, "")
	}
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(reference), "auth_variable": structpb.NewStringValue(authVariable)}}
	job := &berthv1.Job{Namespace: namespace, Name: "pack", Groups: []*berthv1.Group{{Name: "pack", Tasks: []*berthv1.Task{{Name: "source", Driver: "container", Config: config}}}}}
	_, warnings, err := a.imagePolicies.Admit(ctx, a.store.View(), job, imagepolicy.Options{})
	if err != nil {
		p := *problem.From(firstCause(err))
		p.Field = "source"
		return nil, &p
	}
	return warnings, nil
}
