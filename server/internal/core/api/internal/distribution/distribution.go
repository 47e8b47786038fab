// Package distribution serves the OCI distribution API at /v2/. The library ociserver parses the
// requests, and this package translates them into calls of RegistryService, so that they share its
// authorization, audit log and leader forwarding. Blobs are streamed in both directions.
//
// The first component of a repository's name is its namespace. A client sends its Berth token as the
// password of basic authentication, or as a bearer token.
package distribution

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"time"

	"cuelabs.dev/go/oci/ociregistry"
	"cuelabs.dev/go/oci/ociregistry/ociserver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/internal/image/ocirepo"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

const (
	// stallTimeout aborts an upload that receives no data for this long.
	stallTimeout = time.Minute
	// drainTimeout limits the time spent reading the rest of a refused upload.
	drainTimeout = 30 * time.Second
)

// Handler returns the API's handler. conn leads to the server's own gRPC services.
func Handler(conn grpc.ClientConnInterface) http.Handler {
	auth, registry := berthv1.NewAuthServiceClient(conn), berthv1.NewRegistryServiceClient(conn)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Docker-Distribution-API-Version", "registry/2.0")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		md, err := credentials(r)
		ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(r.Context(), md))
		defer cancel()
		r = r.WithContext(ctx)
		r.Body = &body{ReadCloser: r.Body, control: http.NewResponseController(w), cancel: cancel}
		b := &backend{registry: registry, request: r, response: w}
		isManifest := r.Method == http.MethodPut && path.Base(path.Dir(r.URL.Path)) == "manifests"
		if err == nil && (isManifest || strings.Trim(r.URL.Path, "/") == "v2") {
			// Clients learn from /v2/ that they must log in. A manifest is buffered, so its sender is checked first.
			_, err = auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
		}
		if err == nil && isManifest {
			err = bufferManifest(r)
		}
		if err != nil {
			b.fail(w, r, err)
			return
		}
		b.serve()
	})
}

// credentials returns the metadata that identifies the client.
func credentials(r *http.Request) (metadata.MD, error) {
	md := gateway.CallerMetadata(r)
	if _, token, ok := r.BasicAuth(); ok && token == "" {
		md.Delete("authorization")
	} else if ok {
		md.Set("authorization", "Bearer "+token)
	}
	if strings.ContainsFunc(strings.Join(md.Get("authorization"), ""), func(c rune) bool { return c < ' ' || c > '~' }) {
		return nil, problem.New(problem.Unauthenticated, "", "malformed token: it has characters that are not printable ASCII")
	}
	return md, nil
}

// bufferManifest enforces the size limit, which the library lacks, and the digest algorithm.
func bufferManifest(r *http.Request) error {
	data, err := io.ReadAll(io.LimitReader(r.Body, ocirepo.MaxManifest+1))
	if err != nil {
		return err
	}
	if len(data) > ocirepo.MaxManifest {
		return ociregistry.NewHTTPError(fmt.Errorf("the manifest is larger than %d bytes", ocirepo.MaxManifest), http.StatusRequestEntityTooLarge, nil, nil)
	}
	r.Body = io.NopCloser(bytes.NewReader(data))
	if reference := path.Base(r.URL.Path); strings.Contains(reference, ":") {
		if err := ocirepo.CheckDigest(reference); err != nil {
			return err
		}
	}
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	r.Header.Set("Content-Type", mediaType)
	_, err = ocirepo.NewManifest(mediaType, data).Parse() // the library answers invalid JSON with status 500
	return err
}

// body cancels the request's calls if the client stalls or disconnects, which discards its upload.
type body struct {
	io.ReadCloser
	control *http.ResponseController
	cancel  context.CancelFunc
	started bool
}

func (b *body) Read(p []byte) (int, error) {
	b.started = true
	_ = b.control.SetReadDeadline(time.Now().Add(stallTimeout)) // some ResponseWriters do not support this
	n, err := b.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		b.cancel()
		return n, problem.New(problem.Invalid, "body", "the upload was interrupted: %w", err)
	}
	_ = b.control.SetReadDeadline(time.Time{})
	return n, err
}

// drain reads the rest of a refused upload. A client that is still sending would otherwise report a
// broken connection instead of the reason.
func (b *body) drain() {
	if b.started {
		_ = b.control.SetReadDeadline(time.Now().Add(drainTimeout))
		_, _ = io.Copy(io.Discard, b.ReadCloser)
	}
}

func (b *backend) serve() {
	r := b.request
	if r.Method == http.MethodDelete && strings.HasSuffix(path.Dir(r.URL.Path), "/blobs/uploads") { // the library lacks this route
		id, _ := base64.RawURLEncoding.DecodeString(path.Base(r.URL.Path)) // an invalid ID is not found
		if err := b.cancelUpload(r.Context(), strings.TrimSuffix(strings.TrimPrefix(path.Dir(r.URL.Path), "/v2/"), "/blobs/uploads"), string(id)); err != nil {
			b.fail(b.response, r, err)
			return
		}
		b.response.WriteHeader(http.StatusNoContent)
		return
	}
	b.rewriteSuffixRange()
	ociserver.New(b, &ociserver.Options{WriteError: b.fail, DebugID: "berth"}).ServeHTTP(b.response, r)
}
