package image

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"

	"github.com/berthd/berth/problem"
)

const field = "config.image"

// invalid returns an error after which the agent does not restart the task.
func invalid(format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, field, format, args...)
}

// toProblem turns an error from containerd or a registry into a problem whose kind tells the agent
// whether a retry can help. Errors from the daemon arrive as text, so some cases match strings.
// An unknown image, a wrong architecture, a refused login, an untrusted certificate and a malformed layer are
// permanent. An absent or rate-limiting registry, a digest mismatch and a full disk are left to the restart policy.
func toProblem(ctx context.Context, src source, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if p, ok := errors.AsType[*problem.Error](err); ok {
		return p
	}
	switch {
	case errors.Is(err, errUnusable):
		return invalid("image %s %w", src, err)
	case containsAny(err, "no space left on device", "disk quota exceeded"):
		return problem.New(problem.Exhausted, field, "not enough disk space for image %s", src).
			WithRemedy("free space in containerd's root directory")
	case errdefs.IsUnavailable(err) || containsAny(err, "code = Unavailable"):
		return problem.New(problem.Unavailable, field, "containerd became unavailable while loading image %s: %w", src, err)
	case containsAny(err, "wrong diff id", "invalid tar header", "gzip: invalid", "flate: corrupt", "mismatched image rootfs"):
		return invalid("image %s is corrupt: %w", src, err).WithRemedy("build the image again")
	case src.file != nil:
		return invalid("cannot import image %s: %w", src, err).WithRemedy("check that it is a complete SquashFS or SIF file")
	case src.archive != "":
		return invalid("cannot import archive %s: %w", src, err).WithRemedy("check that it is a complete OCI or Docker archive")
	}
	return pullProblem(src, err)
}

func pullProblem(src source, err error) error {
	registry, _, _ := strings.Cut(src.name, "/")
	status, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // the URL of a redirect may contain a signature
	}
	switch {
	case errors.Is(err, docker.ErrInvalidAuthorization), status.StatusCode == http.StatusUnauthorized, status.StatusCode == http.StatusForbidden:
		if src.login != (Login{}) {
			return invalid("access to image %s was denied", src).WithRemedy("check the name, and the credentials in auth_variable")
		}
		return invalid("access to image %s was denied", src).
			WithRemedy("check the name, set auth_variable, or run as the agent's user: docker login %s", registry)
	case errdefs.IsNotFound(err):
		return invalid("image %s was not found in the registry", src).WithRemedy("check the name and the tag or digest")
	case untrusted:
		return invalid("cannot pull image %s: %w", src, err).
			WithRemedy("put the CA certificate in /etc/containerd/certs.d/%s/ca.crt", registry)
	case errors.Is(err, http.ErrSchemeMismatch):
		return invalid("cannot pull image %s: the registry does not use TLS", src).
			WithRemedy("add %q to agent.container.plain_http", registry)
	case errdefs.IsNotImplemented(err):
		return invalid("cannot pull image %s: %w", src, err)
	case errdefs.IsFailedPrecondition(err):
		return problem.New(problem.Unavailable, field, "the registry sent corrupt data for image %s: %w", src, err)
	}
	return problem.New(problem.Unavailable, field, "cannot pull image %s: %w", src, err)
}

func containsAny(err error, phrases ...string) bool {
	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(err.Error(), phrase) })
}
