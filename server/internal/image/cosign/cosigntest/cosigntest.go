// Package cosigntest is a repository in memory that tests can push images, signatures and
// attestations to.
package cosigntest

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/secure-systems-lab/go-securesystemslib/dsse"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
)

// Predicate types.
const (
	Sign = "https://sigstore.dev/cosign/sign/v1"
	SPDX = "https://spdx.dev/Document"
	Vuln = "https://cosign.sigstore.dev/attestation/vuln/v1"
)

// Repository maps tags and digests to content. It lists referrers under the tag sha256-HEX, as
// registries without the referrers API do.
type Repository map[string]string

// Digest returns the digest of content.
func Digest(content string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))) }

// Manifest implements ocirepo.Repository.
func (r Repository) Manifest(_ context.Context, reference string) (*ocirepo.Manifest, error) {
	content, ok := r[reference]
	if !ok {
		return nil, problem.New(problem.NotFound, "", "%s was not found", reference)
	}
	return &ocirepo.Manifest{Digest: Digest(content), Data: []byte(content)}, nil
}

// Blob implements ocirepo.Repository.
func (r Repository) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	_, err := r.Manifest(ctx, digest)
	return io.NopCloser(strings.NewReader(r[digest])), err
}

// Referrers implements ocirepo.Repository.
func (r Repository) Referrers(_ context.Context, digest string) ([]ocispec.Descriptor, error) {
	var index ocispec.Index
	_ = json.Unmarshal([]byte(r[strings.Replace(digest, ":", "-", 1)]), &index) // without the tag, there are none
	return index.Manifests, nil
}

// Put stores content, and returns its descriptor in JSON.
func (r Repository) Put(mediaType, content string) string {
	r[Digest(content)] = content
	return fmt.Sprintf(`{"mediaType": %q, "digest": %q, "size": %d}`, mediaType, Digest(content), len(content))
}

// Push points a tag to an image with the given content, and returns the image's digest.
func (r Repository) Push(tag, content string) string {
	r[tag] = `{"layers": [` + r.Put(ocispec.MediaTypeImageLayer, content) + `]}`
	r.Put("", r[tag])
	return Digest(r[tag])
}

// Attach adds a referrer with one layer to an image.
func (r Repository) Attach(image, mediaType, content string) {
	tag := strings.Replace(image, ":", "-", 1)
	var index struct{ Manifests []json.RawMessage }
	_ = json.Unmarshal([]byte(r[tag]), &index) // without the tag, there are none
	index.Manifests = append(index.Manifests, []byte(r.Put(ocispec.MediaTypeImageManifest, `{"layers": [`+r.Put(mediaType, content)+`]}`)))
	r[tag] = string(must(json.Marshal(index)))
}

// Statement returns an in-toto statement about an image.
func Statement(subject, predicateType, predicate string) string {
	return fmt.Sprintf(`{"_type": "https://in-toto.io/Statement/v1", "subject": [{"digest": {"sha256": %q}}], "predicateType": %q, "predicate": %s}`,
		strings.TrimPrefix(subject, "sha256:"), predicateType, predicate)
}

// Attest attaches a bundle with a signed statement to an image.
func (r Repository) Attest(key crypto.Signer, image, statement string) {
	const payloadType = "application/vnd.in-toto+json"
	message, hash := dsse.PAE(payloadType, []byte(statement)), crypto.Hash(0)
	if _, pure := key.(ed25519.PrivateKey); !pure {
		sum := sha256.Sum256(message)
		message, hash = sum[:], crypto.SHA256
	}
	encode := base64.StdEncoding.EncodeToString
	envelope := dsse.Envelope{PayloadType: payloadType, Payload: encode([]byte(statement)), Signatures: []dsse.Signature{{Sig: encode(must(key.Sign(rand.Reader, message, hash)))}}}
	r.Attach(image, "application/vnd.dev.sigstore.bundle.v0.3+json", string(must(json.Marshal(map[string]any{"dsseEnvelope": envelope}))))
}

// PEM returns the public part of a key.
func PEM(key crypto.Signer) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: must(x509.MarshalPKIXPublicKey(key.Public()))}))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
