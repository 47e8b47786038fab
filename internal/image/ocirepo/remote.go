package ocirepo

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
)

// Options configures access to a registry.
type Options struct {
	// Username and Password are sent to the registry and to its token service.
	Username, Password string
	// DockerLogin uses the credentials of the process's user if Password is empty.
	DockerLogin bool
	// PlainHTTP lists the registries, as HOST[:PORT], that may be reached without TLS. Loopback
	// addresses always may.
	PlainHTTP []string
	// CertsDirs hold a directory per registry with CA certificates (*.crt). Default:
	// /etc/containerd/certs.d and /etc/docker/certs.d.
	CertsDirs []string
	// Guard restricts the addresses that a transport dials. May be nil.
	Guard func(*http.Transport) *http.Transport
}

type registry struct {
	repo    name.Repository
	puller  *remote.Puller
	options []remote.Option
}

// Remote returns the repository of an image in a registry, and the image's digest or else its tag.
// It sends no request.
func Remote(image string, o Options) (repo Repository, reference string, err error) {
	ref, err := name.ParseReference(image)
	if err == nil && slices.Contains(o.PlainHTTP, ref.Context().RegistryStr()) {
		ref, err = name.ParseReference(image, name.Insecure)
	}
	if err != nil {
		return nil, "", problem.New(problem.Invalid, "image", "invalid image reference %.300q", image).WithRemedy("use [REGISTRY/]NAME[:TAG][@DIGEST]")
	}
	r := &registry{repo: ref.Context()}
	r.options = []remote.Option{
		remote.WithTransport(o.transport(r.repo.RegistryStr())), remote.WithUserAgent("berth"),
		remote.WithRetryBackoff(remote.Backoff{Duration: 200 * time.Millisecond, Factor: 3, Steps: 3}),
	}
	switch {
	case o.Password != "":
		r.options = append(r.options, remote.WithAuth(&authn.Basic{Username: o.Username, Password: o.Password}))
	case o.DockerLogin:
		r.options = append(r.options, remote.WithAuthFromKeychain(authn.DefaultKeychain))
	}
	r.puller, err = remote.NewPuller(r.options...)
	return r, ref.Identifier(), err
}

func (o Options) transport(host string) http.RoundTripper {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.ResponseHeaderTimeout, t.IdleConnTimeout = 30*time.Second, 5*time.Second
	if o.CertsDirs == nil {
		o.CertsDirs = []string{"/etc/containerd/certs.d", "/etc/docker/certs.d"}
	}
	for _, dir := range o.CertsDirs {
		entries, _ := os.ReadDir(filepath.Join(dir, filepath.Base(host))) // most registries have no directory
		for _, e := range entries {
			pem, err := os.ReadFile(filepath.Join(dir, filepath.Base(host), e.Name()))
			if err != nil || filepath.Ext(e.Name()) != ".crt" {
				continue
			}
			if t.TLSClientConfig == nil || t.TLSClientConfig.RootCAs == nil {
				t.TLSClientConfig = &tls.Config{RootCAs: systemRoots()}
			}
			t.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem)
		}
	}
	if o.Guard != nil {
		t = o.Guard(t)
	}
	return requireTLS{next: t, except: o.PlainHTTP}
}

func systemRoots() *x509.CertPool {
	if pool, err := x509.SystemCertPool(); err == nil {
		return pool
	}
	return x509.NewCertPool()
}

// requireTLS stops the library's fallback to HTTP for private addresses, which would expose credentials.
type requireTLS struct {
	next   http.RoundTripper
	except []string
}

func (t requireTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	ip, _ := netip.ParseAddr(r.URL.Hostname())
	if r.URL.Scheme != "https" && !ip.IsLoopback() && r.URL.Hostname() != "localhost" && !slices.Contains(t.except, r.URL.Host) {
		return nil, errors.New("plain HTTP is not allowed for this registry")
	}
	return t.next.RoundTrip(r)
}

func (r *registry) Manifest(ctx context.Context, reference string) (*Manifest, error) {
	var ref name.Reference = r.repo.Tag(reference)
	if strings.Contains(reference, ":") {
		ref = r.repo.Digest(reference)
	}
	d, err := r.puller.Get(ctx, ref)
	if err != nil {
		return nil, remoteProblem(ref, err)
	}
	m := NewManifest(string(d.MediaType), d.Manifest)
	switch {
	case len(m.Data) > MaxManifest:
		return nil, badManifest("%s is larger than %d bytes", ref.Name(), MaxManifest)
	case strings.Contains(reference, ":") && m.Digest != reference:
		return nil, badManifest("%s does not match its digest", ref.Name())
	}
	return m, nil
}

func (r *registry) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	if err := CheckDigest(digest); err != nil {
		return nil, err
	}
	layer, err := r.puller.Layer(ctx, r.repo.Digest(digest))
	if err != nil {
		return nil, remoteProblem(r.repo.Digest(digest), err)
	}
	content, err := layer.Compressed() // verifies the digest
	return content, remoteProblem(r.repo.Digest(digest), err)
}

func (r *registry) Referrers(ctx context.Context, subject string) (all []ocispec.Descriptor, _ error) {
	ref := r.repo.Digest(subject)
	index, err := remote.Referrers(ref, slices.Concat(r.options, []remote.Option{remote.Reuse(r.puller), remote.WithContext(ctx)})...)
	if err != nil {
		return nil, remoteProblem(ref, err)
	}
	list, err := index.IndexManifest()
	if err != nil {
		return nil, remoteProblem(ref, err)
	}
	for _, d := range list.Manifests {
		all = append(all, ocispec.Descriptor{
			MediaType: string(d.MediaType), Digest: digest.Digest(d.Digest.String()), Size: d.Size, ArtifactType: d.ArtifactType, Annotations: d.Annotations,
		})
	}
	return all, nil
}

// remoteProblem classifies an error. It omits response bodies, which would let the author of a job
// read any HTTP service that a server can reach.
func remoteProblem(ref name.Reference, err error) error {
	if err == nil {
		return nil
	}
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p
	}
	response, ok := errors.AsType[*transport.Error](err)
	if !ok {
		if request, ok := errors.AsType[*url.Error](err); ok && request.Err != nil && strings.Contains(request.URL, "?") {
			err = request.Err // the URL of a redirect may contain a signature
		}
		return problem.New(problem.Unavailable, "image", "cannot read %s: %w", ref.Name(), err)
	}
	switch response.StatusCode {
	case http.StatusNotFound:
		return problem.New(problem.NotFound, "image", "%s was not found in the registry", ref.Name()).WithRemedy("check the name and the tag or digest")
	case http.StatusUnauthorized, http.StatusForbidden:
		return problem.New(problem.Denied, "image", "the registry denied access to %s", ref.Name()).WithRemedy("check the name and the credentials")
	}
	return problem.New(problem.Unavailable, "image", "cannot read %s: the registry responded with HTTP %d", ref.Name(), response.StatusCode)
}
