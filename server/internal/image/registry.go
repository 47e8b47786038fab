package image

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/registry"
)

// registryService manages container images. registry_blobs.go has the calls for blobs.
type registryService struct {
	berthv1.UnimplementedRegistryServiceServer
	a *Service
}

// pinStoreImages is the admission step for container images from the cluster's store.
func pinStoreImages(_ context.Context, view *state.View, job *berthv1.Job) (*berthv1.Job, error) {
	return registry.Pin(view, job)
}

var containerImageTopics = []state.Topic{{Table: state.TableContainerImages}}

func containerImageKey(i *berthv1.ContainerImage) string {
	return strings.Join([]string{i.GetNamespace(), i.GetRepository(), i.GetDigest()}, "\x00")
}

func (s registryService) ListContainerImages(ctx context.Context, q *berthv1.ListContainerImagesRequest) (*berthv1.ListContainerImagesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.ContainerImage{})
	if err != nil {
		return nil, err
	}
	return rpc.Read(ctx, s.a.Backend, q, containerImageTopics, func(view *state.View) (resp *berthv1.ListContainerImagesResponse, err error) {
		resp = &berthv1.ListContainerImagesResponse{}
		images := view.ContainerImages("", "")
		if namespace := rpc.NamespaceOf(q); namespace != rpc.AnyNamespace {
			if images = view.ContainerImages(namespace, q.GetRepository()); q.GetRepository() == "" {
				resp.UsedBytes, _ = registry.Usage(view, namespace)
			}
		}
		isMain := registry.Main(images)
		resp.Images, resp.NextPageToken, err = p.Page(ctx, rpc.FilterSeq(images, func(i *berthv1.ContainerImage) bool {
			return strings.HasPrefix(i.GetRepository(), p.Prefix) && (q.GetRepository() == "" || i.GetRepository() == q.GetRepository()) &&
				(q.GetSubject() == "" && (q.GetAll() || isMain(i)) || q.GetSubject() != "" && i.GetSubject() == q.GetSubject()) &&
				containerImageKey(i) >= p.From
		}), containerImageKey)
		s.a.Keeper.MarkContainers(ctx, view, resp.GetImages())
		return resp, err
	})
}

func (s registryService) GetContainerImage(ctx context.Context, q *berthv1.GetContainerImageRequest) (*berthv1.ContainerImage, error) {
	return rpc.Read(ctx, s.a.Backend, q, containerImageTopics, func(view *state.View) (*berthv1.ContainerImage, error) {
		ref, err := registry.Expand(view, berthv1.StoreImageIn(rpc.NamespaceOf(q), q.GetName()))
		if err != nil {
			return nil, err
		}
		image, err := registry.Find(view, ref)
		if err != nil {
			return nil, err
		}
		image = proto.CloneOf(image)
		image.NeededBy = view.ImageUsers(image.GetNamespace(), image.GetRepository())[image.GetDigest()]
		one := []*berthv1.ContainerImage{image}
		s.a.Keeper.MarkContainers(ctx, view, one)
		return one[0], nil
	})
}

func (s registryService) DeleteContainerImage(ctx context.Context, q *berthv1.DeleteContainerImageRequest) (*berthv1.DeleteContainerImageResponse, error) {
	ref, err := parseImageName(q, q.GetName())
	if err == nil {
		ref, err = registry.Expand(s.a.Store.View(), ref)
	}
	if err != nil {
		return nil, err
	}
	return s.a.containers.Delete(ctx, ref, q.GetOnly())
}

// parseImageName refuses an empty tag or digest, as an unset shell variable leaves it, because the
// rest of the name would select the whole repository.
func parseImageName(q rpc.Namespaced, name string) (berthv1.StoreImage, error) {
	ref := berthv1.StoreImageIn(rpc.NamespaceOf(q), name)
	if ref.Name() != name {
		return ref, problem.New(problem.Invalid, "name", "image name %.300q has an empty tag or digest", name)
	}
	return ref, nil
}

func (s registryService) GetManifest(ctx context.Context, q *berthv1.GetManifestRequest) (*berthv1.ImageManifest, error) {
	m, err := s.a.containers.Manifest(ctx, berthv1.StoreImageIn(rpc.NamespaceOf(q), q.GetName()))
	if err != nil {
		return nil, err
	}
	return &berthv1.ImageManifest{Digest: m.Digest, MediaType: m.MediaType, Data: m.Data}, nil
}

func (s registryService) PutManifest(ctx context.Context, q *berthv1.PutManifestRequest) (*berthv1.ContainerImage, error) {
	ref, err := parseImageName(q, q.GetName())
	if err != nil {
		return nil, err
	}
	return s.a.containers.PutManifest(ctx, ref, ocirepo.NewManifest(q.GetMediaType(), q.GetData()), rpc.LimitsOf(ctx, s.a.Store.View(), ref.Namespace))
}
