// Package cosign reads the signatures, attestations and SBOMs that are attached to a container
// image, and verifies them with public keys. It reads cosign's tags (sha256-HEX.sig, .att and .sbom)
// and OCI referrers, which include the Sigstore bundles of cosign 3.
//
// It uses no transparency log and no certificate, so it needs only the image's repository. It does
// not trust the repository: sizes and counts are bounded, and an
// attachment's kind and subject come from its signed content. Package imagepolicy calls it.
package cosign

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
)

// Limits of one Walk.
const (
	maxReads     = 512
	maxBlobSize  = 64 << 20
	maxTotalSize = 256 << 20
)

// manifest has the fields of both a manifest and an index.
type manifest struct {
	Layers, Manifests []ocispec.Descriptor
	Annotations       map[string]string
}

// Resolve returns the digest of a tag's manifest or index.
func Resolve(ctx context.Context, repo ocirepo.Repository, tag string) (string, error) {
	found, err := repo.Manifest(ctx, tag)
	if err != nil {
		return "", err
	}
	var m manifest
	if json.Unmarshal(found.Data, &m) != nil || len(m.Layers)+len(m.Manifests) == 0 {
		return "", problem.New(problem.Invalid, "", "the tag does not refer to an OCI or Docker schema 2 image")
	}
	return found.Digest, nil
}

// Walk calls visit for each attachment of an image that has one of the kinds. It skips malformed
// attachments, and fails if one cannot be read.
func Walk(ctx context.Context, repo ocirepo.Repository, image string, kinds Kind, visit func(*Attachment)) error {
	return (&walker{repo: repo, kinds: kinds, visit: visit}).attachments(ctx, image)
}

// WalkPlatforms is like Walk. If the image is an index, it also visits the attachments of the
// index's manifests, and the attestations that BuildKit stores in the index.
func WalkPlatforms(ctx context.Context, repo ocirepo.Repository, image string, kinds Kind, visit func(*Attachment)) error {
	w := &walker{repo: repo, kinds: kinds, visit: visit}
	if err := w.attachments(ctx, image); err != nil {
		return err
	}
	index, err := w.manifest(ctx, image)
	for _, m := range index.Manifests {
		switch subject := m.Annotations["vnd.docker.reference.digest"]; {
		case err != nil || m.Digest.Validate() != nil:
		case subject != "":
			err = w.layers(ctx, m.Digest.String(), subject)
		default:
			err = w.attachments(ctx, m.Digest.String())
		}
	}
	return err
}

type walker struct {
	repo  ocirepo.Repository
	kinds Kind
	visit func(*Attachment)
	reads int
	bytes int64
}

func (w *walker) attachments(ctx context.Context, image string) error {
	var references []string
	tag := strings.Replace(image, ":", "-", 1)
	if w.kinds&Signature != 0 {
		references = append(references, tag+".sig")
	}
	if w.kinds&^Signature != 0 {
		references = append(references, tag+".att")
	}
	if w.kinds&SBOM != 0 {
		references = append(references, tag+".sbom")
	}
	// The artifact types in a list of referrers cannot filter it: cosign records wrong ones in
	// registries that lack the referrers API.
	referrers, err := w.repo.Referrers(ctx, image)
	if err != nil {
		return err
	}
	for _, referrer := range referrers {
		if referrer.Digest.Validate() == nil {
			references = append(references, referrer.Digest.String())
		}
	}
	for _, reference := range references {
		if err := w.layers(ctx, reference, image); err != nil {
			return err
		}
	}
	return nil
}

// manifest returns a manifest, which is empty if it is missing or malformed.
func (w *walker) manifest(ctx context.Context, reference string) (m manifest, err error) {
	if err := w.count(0); err != nil {
		return m, err
	}
	found, err := w.repo.Manifest(ctx, reference)
	switch {
	case problem.Is(err, problem.NotFound):
		return m, nil
	case err != nil:
		return m, err
	case json.Unmarshal(found.Data, &m) != nil:
		return manifest{}, nil
	}
	return m, nil
}

// layers visits the attachments in a manifest.
func (w *walker) layers(ctx context.Context, reference, image string) error {
	m, err := w.manifest(ctx, reference)
	if err != nil {
		return err
	}
	for _, layer := range m.Layers {
		f := formatOf(layer.MediaType)
		hint := cmp.Or(layer.Annotations["predicateType"], layer.Annotations["in-toto.io/predicate-type"], m.Annotations["dev.sigstore.bundle.predicateType"])
		if f.kinds&w.kinds == 0 || hint != "" && kindOf(hint)&w.kinds == 0 || layer.Digest.Validate() != nil {
			continue
		}
		data, err := w.blob(ctx, layer)
		if err != nil {
			return err
		}
		if a := f.parse(data, layer); a != nil && a.Kind&w.kinds != 0 {
			a.Foreign = a.subjects != nil && !slices.Contains(a.subjects, image)
			w.visit(a)
		}
	}
	return nil
}

func (w *walker) blob(ctx context.Context, layer ocispec.Descriptor) ([]byte, error) {
	if layer.Size < 0 || layer.Size > maxBlobSize {
		return nil, problem.New(problem.Invalid, "", "attachment %s has %d bytes; the limit is %d MiB", layer.Digest, layer.Size, maxBlobSize>>20)
	}
	if err := w.count(layer.Size); err != nil {
		return nil, err
	}
	return ocirepo.ReadBlob(ctx, w.repo, layer.Digest.String(), layer.Size)
}

func (w *walker) count(size int64) error {
	w.reads++
	if w.bytes += size; w.reads > maxReads || w.bytes > maxTotalSize {
		return problem.New(problem.Invalid, "", "the image's attachments exceed %d manifests and blobs, or %d MiB", maxReads, maxTotalSize>>20).
			WithRemedy("delete old signatures and attestations from the registry")
	}
	return nil
}
