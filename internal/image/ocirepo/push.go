package ocirepo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	pushChunk = 256 << 10 // bytes per message
	// maxCopied bounds the manifests of one import, because a source can invent referrers endlessly.
	maxCopied = 2000
)

// Push copies an image to the cluster's image store.
type Push struct {
	From     Repository
	Registry berthv1.RegistryServiceClient
	To       berthv1.StoreImage
	// Arch selects one platform of an index. Empty: all.
	Arch string
	// Progress receives the number of bytes sent, and of those known to need sending. May be nil.
	Progress func(sent, total int64)
	// Attached is the number of signatures, attestations and other artifacts that Run copied.
	Attached int

	sent, total int64
	copied      map[string]bool
}

// Run copies an image with its signatures and attestations. It sets the tag last, so a failure
// leaves the tag unchanged. A repeated Run sends only the missing blobs.
func (p *Push) Run(ctx context.Context, reference string) (*berthv1.ContainerImage, error) {
	p.copied = map[string]bool{}
	m, err := p.From.Manifest(ctx, reference)
	if err == nil && p.Arch != "" {
		m, err = p.selectArch(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	if p.To.Digest != "" && p.To.Digest != m.Digest {
		return nil, problem.New(problem.Invalid, "digest", "the image has the digest %s, expected %s", m.Digest, p.To.Digest)
	}
	if err := p.copyContent(ctx, m, true); err != nil {
		return nil, err
	}
	return p.putManifest(ctx, m, p.To.Tag)
}

func (p *Push) selectArch(ctx context.Context, m *Manifest) (*Manifest, error) {
	c, err := m.Parse()
	if err != nil {
		return nil, err
	}
	for _, d := range c.Manifests {
		if d.Platform != nil && d.Platform.OS == "linux" && d.Platform.Architecture == p.Arch {
			return p.From.Manifest(ctx, string(d.Digest))
		}
	}
	if Platform(ctx, p.From, c) == "linux/"+p.Arch {
		return m, nil
	}
	return nil, problem.New(problem.Invalid, "arch", "the image is not built for linux/%s", p.Arch)
}

// copyContent copies everything that a manifest lists and, with attachments, that describes it.
func (p *Push) copyContent(ctx context.Context, m *Manifest, attachments bool) error {
	c, err := m.Parse()
	if err != nil {
		return err
	}
	if err := p.copyBlobs(ctx, c.Blobs()); err != nil {
		return err
	}
	for _, d := range c.Manifests {
		if err := p.copyManifest(ctx, string(d.Digest), attachments); err != nil {
			return err
		}
	}
	if !attachments {
		return nil
	}
	referrers, err := p.From.Referrers(ctx, m.Digest)
	if err != nil {
		return err
	}
	var names []string
	for _, d := range referrers {
		names = append(names, string(d.Digest))
	}
	tag := strings.Replace(m.Digest, ":", "-", 1)
	for _, name := range append(names, tag+".sig", tag+".att", tag+".sbom") { // cosign's tags
		attached, err := p.From.Manifest(ctx, name)
		if problem.Is(err, problem.NotFound) {
			continue
		}
		if err == nil {
			err = p.copyFetched(ctx, attached, name, false)
		}
		if err != nil {
			return err
		}
		p.Attached++
	}
	return nil
}

func (p *Push) copyManifest(ctx context.Context, digest string, attachments bool) error {
	m, err := p.From.Manifest(ctx, digest)
	if err != nil {
		return err
	}
	return p.copyFetched(ctx, m, digest, attachments)
}

// copyFetched copies a manifest under the tag or digest that it has in the source.
func (p *Push) copyFetched(ctx context.Context, m *Manifest, reference string, attachments bool) error {
	if p.copied[reference] {
		return nil
	}
	if p.copied[reference] = true; len(p.copied) > maxCopied {
		return problem.New(problem.Invalid, "image", "the image has more than %d manifests", maxCopied)
	}
	if err := p.copyContent(ctx, m, attachments); err != nil {
		return err
	}
	if reference == m.Digest {
		reference = ""
	}
	_, err := p.putManifest(ctx, m, reference)
	return err
}

func (p *Push) putManifest(ctx context.Context, m *Manifest, tag string) (*berthv1.ContainerImage, error) {
	name := berthv1.StoreImage{Repository: p.To.Repository, Tag: tag}.Name()
	return p.Registry.PutManifest(ctx, &berthv1.PutManifestRequest{Namespace: p.To.Namespace, Name: name, MediaType: m.MediaType, Data: m.Data})
}

func (p *Push) copyBlobs(ctx context.Context, blobs []ocispec.Descriptor) error {
	for _, d := range blobs {
		p.total += d.Size
	}
	for _, d := range blobs {
		_, err := p.Registry.GetBlob(ctx, &berthv1.BlobRequest{Namespace: p.To.Namespace, Repository: p.To.Repository, Digest: string(d.Digest)})
		if problem.Is(err, problem.NotFound) {
			err = p.upload(ctx, d)
		} else {
			p.total -= d.Size
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *Push) upload(ctx context.Context, d ocispec.Descriptor) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	content, err := p.From.Blob(ctx, string(d.Digest))
	if err != nil {
		return err
	}
	defer content.Close()
	stream, err := p.Registry.UploadBlob(ctx)
	if err != nil {
		return err
	}
	part := &berthv1.UploadBlobRequest{Namespace: p.To.Namespace, Repository: p.To.Repository, Digest: string(d.Digest)}
	for more := true; more; part = (&berthv1.UploadBlobRequest{}) {
		if part.Data, err = io.ReadAll(io.LimitReader(content, pushChunk)); err != nil {
			return fmt.Errorf("reading layer %s: %w", d.Digest, err)
		}
		if err := stream.Send(part); errors.Is(err, io.EOF) {
			break // the server has refused the upload; CloseAndRecv returns the error
		} else if err != nil {
			return err
		}
		more = len(part.Data) == pushChunk
		if p.sent += int64(len(part.Data)); p.Progress != nil {
			p.Progress(p.sent, p.total)
		}
	}
	_, err = stream.CloseAndRecv()
	return err
}

// Platform returns the platform of an image, such as "linux/amd64". It returns "" for an index, an
// artifact or an unreadable config.
func Platform(ctx context.Context, repo Repository, c *Content) string {
	if !c.HasImageConfig() || c.ArtifactType != "" {
		return ""
	}
	var p ocispec.Platform
	data, err := ReadBlob(ctx, repo, string(c.Config.Digest), 16<<20)
	if err != nil || json.Unmarshal(data, &p) != nil || p.OS == "" || p.OS == "unknown" {
		return ""
	}
	name := p.OS + "/" + p.Architecture
	if len(name) > 32 || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789_/") != "" {
		return ""
	}
	return name
}
