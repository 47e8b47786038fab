package distribution

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"

	"cuelabs.dev/go/oci/ociregistry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// backend implements ociregistry.Interface for one request.
type backend struct {
	*ociregistry.Funcs // only for the interface's unexported method

	registry  berthv1.RegistryServiceClient
	request   *http.Request
	response  http.ResponseWriter
	uploadErr error
}

// split returns the namespace and the repository in a name of the API.
func split(name string) (namespace, repository string, err error) {
	namespace, repository, ok := strings.Cut(name, "/")
	if !ok {
		err = problem.New(problem.Invalid, "repository", "repository %.200q lacks a namespace", name).WithRemedy("use a name such as default/%.200s", name)
	}
	return namespace, repository, err
}

// content is a manifest or a blob in a response.
type content struct {
	io.Reader
	descriptor ocispec.Descriptor
}

func (c content) Descriptor() ocispec.Descriptor { return c.descriptor }

// Close does nothing, because the request's context ends the call.
func (content) Close() error { return nil }

// manifest returns a manifest by ":TAG" or "@DIGEST".
func (b *backend) manifest(ctx context.Context, name, reference string) (*ocirepo.Manifest, error) {
	namespace, repository, err := split(name)
	if err != nil {
		return nil, err
	}
	m, err := b.registry.GetManifest(ctx, &berthv1.GetManifestRequest{Namespace: namespace, Name: repository + reference})
	return &ocirepo.Manifest{Digest: m.GetDigest(), MediaType: m.GetMediaType(), Data: m.GetData()}, err
}

func asContent(m *ocirepo.Manifest, err error) (ociregistry.BlobReader, error) {
	if err != nil {
		return nil, err
	}
	return content{bytes.NewReader(m.Data), ocispec.Descriptor{MediaType: m.MediaType, Digest: ociregistry.Digest(m.Digest), Size: int64(len(m.Data))}}, nil
}

func descriptorOf(c ociregistry.BlobReader, err error) (ocispec.Descriptor, error) {
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	return c.Descriptor(), nil
}

func (b *backend) GetManifest(ctx context.Context, name string, digest ociregistry.Digest) (ociregistry.BlobReader, error) {
	return asContent(b.manifest(ctx, name, "@"+string(digest)))
}

func (b *backend) GetTag(ctx context.Context, name, tag string) (ociregistry.BlobReader, error) {
	return asContent(b.manifest(ctx, name, ":"+tag))
}

func (b *backend) ResolveManifest(ctx context.Context, name string, digest ociregistry.Digest) (ocispec.Descriptor, error) {
	return descriptorOf(b.GetManifest(ctx, name, digest))
}

func (b *backend) ResolveTag(ctx context.Context, name, tag string) (ocispec.Descriptor, error) {
	return descriptorOf(b.GetTag(ctx, name, tag))
}

func (b *backend) PushManifest(ctx context.Context, name, tag string, data []byte, mediaType string) (ocispec.Descriptor, error) {
	namespace, repository, err := split(name)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	image, err := b.registry.PutManifest(ctx, &berthv1.PutManifestRequest{
		Namespace: namespace, Name: berthv1.StoreImage{Repository: repository, Tag: tag}.Name(), MediaType: mediaType, Data: data,
	})
	return ocispec.Descriptor{MediaType: mediaType, Digest: ociregistry.Digest(image.GetDigest()), Size: int64(len(data))}, err
}

func (b *backend) DeleteManifest(ctx context.Context, name string, digest ociregistry.Digest) error {
	return b.delete(ctx, name, "@"+string(digest))
}

func (b *backend) DeleteTag(ctx context.Context, name, tag string) error {
	return b.delete(ctx, name, ":"+tag)
}

func (b *backend) delete(ctx context.Context, name, reference string) error {
	namespace, repository, err := split(name)
	if err == nil {
		_, err = b.registry.DeleteContainerImage(ctx, &berthv1.DeleteContainerImageRequest{Namespace: namespace, Name: repository + reference, Only: true})
	}
	return err
}

// list returns the manifests of a repository, or of all repositories if name is empty.
func (b *backend) list(ctx context.Context, name, subject string) (all []*berthv1.ContainerImage, err error) {
	q := &berthv1.ListContainerImagesRequest{Namespace: "*", Subject: subject, All: true}
	if name != "" {
		q.Namespace, q.Repository, err = split(name)
	}
	for more := true; more && err == nil; more = q.GetPageToken() != "" {
		var page *berthv1.ListContainerImagesResponse
		page, err = b.registry.ListContainerImages(ctx, q)
		all, q.PageToken = append(all, page.GetImages()...), page.GetNextPageToken()
	}
	return all, err
}

// sequence yields an error, or the items, or empty if there are none.
func sequence[T any](items []T, err error, empty emptyList) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		if err != nil || len(items) == 0 {
			yield(*new(T), cmp.Or[error](err, empty))
			return
		}
		for _, item := range items {
			if !yield(item, nil) {
				return
			}
		}
	}
}

// page returns the sorted, distinct names that follow last.
func (b *backend) page(names []string, last string) []string {
	if b.request.URL.Query().Get("n") == "0" { // the library would not limit the list
		return nil
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name <= last })
}

func (b *backend) Repositories(ctx context.Context, last string) iter.Seq2[string, error] {
	images, err := b.list(ctx, "", "")
	var names []string
	for _, i := range images {
		names = append(names, i.GetNamespace()+"/"+i.GetRepository())
	}
	return sequence(b.page(names, last), err, emptyList{"application/json", `{"repositories":[]}`})
}

func (b *backend) Tags(ctx context.Context, name, last string) iter.Seq2[string, error] {
	b.response.Header().Set("Content-Type", "application/json")
	images, err := b.list(ctx, name, "")
	var tags []string
	for _, i := range images {
		tags = append(tags, i.GetTags()...)
	}
	return sequence(b.page(tags, last), err, emptyList{"application/json", fmt.Sprintf(`{"name":%q,"tags":[]}`, name)})
}

func (b *backend) Referrers(ctx context.Context, name string, digest ociregistry.Digest, artifactType string) iter.Seq2[ocispec.Descriptor, error] {
	if artifactType != "" {
		b.response.Header().Set("OCI-Filters-Applied", "artifactType")
	}
	all, err := b.referrers(ctx, name, string(digest))
	all = slices.DeleteFunc(all, func(d ocispec.Descriptor) bool { return artifactType != "" && d.ArtifactType != artifactType })
	return sequence(all, err, emptyList{ocispec.MediaTypeImageIndex, `{"schemaVersion":2,"mediaType":"` + ocispec.MediaTypeImageIndex + `","manifests":[]}`})
}

func (b *backend) referrers(ctx context.Context, name, subject string) (all []ocispec.Descriptor, _ error) {
	images, err := b.list(ctx, name, subject)
	if err != nil {
		return nil, err
	}
	size := 0
	for _, i := range images {
		m, err := b.manifest(ctx, name, "@"+i.GetDigest()) // annotations are not in the state
		if err != nil {
			return nil, err
		}
		d, err := m.Referrer()
		if err != nil {
			return nil, err
		}
		if all, size = append(all, d), size+len(m.Data); size > maxReferrerBytes {
			return nil, problem.New(problem.Exhausted, "", "the manifests that refer to %s exceed %d MiB", subject, maxReferrerBytes>>20).WithRemedy("delete some of them")
		}
	}
	return all, nil
}

// maxReferrerBytes bounds the memory for one list of referrers.
const maxReferrerBytes = 32 << 20
