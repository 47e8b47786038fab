package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/berthd/berth/problem"
)

// ociOrigin is a registry artifact whose only layer is the image file, as "oras push" creates it.
// For an index, the manifest of the host's architecture is used.
type ociOrigin struct {
	ref       name.Reference
	transport http.RoundTripper
}

func newOCI(text string, rt http.RoundTripper) (origin, error) {
	ref, err := name.ParseReference(text)
	if err != nil {
		return nil, problem.New(problem.Invalid, "image", "invalid registry reference %q: %w", text, err)
	}
	return &ociOrigin{ref: ref, transport: rt}, nil
}

func (o *ociOrigin) String() string { return "oci://" + o.ref.Name() }

func (o *ociOrigin) layer(ctx context.Context) (v1.Layer, error) {
	image, err := remote.Image(o.ref, remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain),
		remote.WithTransport(o.transport), remote.WithPlatform(v1.Platform{OS: "linux", Architecture: runtime.GOARCH}))
	if err != nil {
		return nil, registryProblem(ctx, err)
	}
	layers, err := image.Layers()
	if err != nil {
		return nil, registryProblem(ctx, err)
	}
	if len(layers) != 1 {
		return nil, problem.New(problem.Invalid, "image", "the artifact has %d layers, but must have exactly one", len(layers)).
			WithRemedy("push only the image file: oras push REGISTRY/NAME:TAG disk.qcow2")
	}
	return layers[0], nil
}

func (o *ociOrigin) version(ctx context.Context) (string, error) {
	l, err := o.layer(ctx)
	if err != nil {
		return "", err
	}
	digest, err := l.Digest()
	return digest.String(), err
}

func (o *ociOrigin) fetch(ctx context.Context, d *download) error {
	l, err := o.layer(ctx)
	if err != nil {
		return err
	}
	n, err := l.Size()
	if err != nil {
		return registryProblem(ctx, err)
	}
	if err := d.expect(n); err != nil {
		return err
	}
	body, err := l.Compressed()
	if err != nil {
		return registryProblem(ctx, err)
	}
	defer body.Close()
	if _, err := io.CopyN(io.Discard, body, d.size); err != nil { // peers have provided these bytes
		return fmt.Errorf("fetching a layer: %w", err)
	}
	if _, err := io.Copy(d, body); err != nil {
		return fmt.Errorf("fetching a layer: %w", err)
	}
	return nil
}

// registryProblem classifies a registry error.
func registryProblem(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if blocked, ok := errors.AsType[*problem.Error](err); ok {
		return blocked
	}
	kind := problem.Unavailable
	var t *transport.Error
	if errors.As(err, &t) {
		switch t.StatusCode {
		case http.StatusNotFound:
			kind = problem.NotFound
		case http.StatusUnauthorized, http.StatusForbidden:
			kind = problem.Denied
		}
	}
	return problem.New(kind, "image", "registry error: %w", err)
}
