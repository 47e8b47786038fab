package distribution

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"path"
	"strings"

	"cuelabs.dev/go/oci/ociregistry"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

// errNoMount turns a request to mount a blob into one that starts an upload, as the specification requires.
var errNoMount = errors.New("the blob cannot be mounted")

// emptyList is a successful response. The library would encode an empty list as null.
type emptyList struct{ contentType, body string }

func (emptyList) Error() string { return "the list is empty" }

// fail writes the response for an error.
func (b *backend) fail(w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, errNoMount) {
		b.request = r.Clone(r.Context())
		b.request.URL.RawQuery = ""
		b.serve()
		return
	}
	if list, ok := errors.AsType[emptyList](err); ok {
		w.Header().Set("Content-Type", list.contentType)
		_, _ = w.Write([]byte(list.body)) // fails only if the client disconnected
		return
	}
	err = cmp.Or(b.uploadErr, err) // the library drops the type of some errors
	_, isProblem := errors.AsType[*problem.Error](err)
	if _, isStatus := status.FromError(err); !isProblem && !isStatus {
		_ = ociregistry.WriteError(w, err)
		return
	}
	p := problem.From(err)
	code, httpStatus := classify(p, r)
	message := strings.TrimSuffix(p.Reason+": "+p.Remedy, ": ")
	if p.Kind == problem.Unauthenticated {
		w.Header().Set("WWW-Authenticate", `Basic realm="berth"`)
		message = p.Reason + ": log in with any user name and a Berth token as the password"
	} else if rest, ok := r.Body.(*body); ok {
		rest.drain()
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(httpStatus)
	_ = json.NewEncoder(w).Encode(ociregistry.WireErrors{Errors: []ociregistry.WireError{{Code_: code, Message: message}}})
}

// classify returns the specification's error code and status for a problem.
func classify(p *problem.Error, r *http.Request) (code string, httpStatus int) {
	switch p.Kind {
	case problem.Unauthenticated:
		return "UNAUTHORIZED", http.StatusUnauthorized
	case problem.Exhausted, problem.Denied:
		if p.Field == gateway.RateLimitField {
			return "TOOMANYREQUESTS", http.StatusTooManyRequests
		}
		return "DENIED", http.StatusForbidden // clients retry a 5xx status, and do not print its message
	case problem.Conflict:
		if p.Field == "offset" {
			return "BLOB_UPLOAD_INVALID", http.StatusRequestedRangeNotSatisfiable
		}
		return "DENIED", http.StatusConflict
	case problem.NotFound:
		switch {
		case p.Field == "upload_id":
			return "BLOB_UPLOAD_UNKNOWN", http.StatusNotFound
		case p.Field == "namespace" || p.Field == "repository":
			return "NAME_UNKNOWN", http.StatusNotFound
		case path.Base(path.Dir(r.URL.Path)) == "blobs":
			return "BLOB_UNKNOWN", http.StatusNotFound
		}
		return "MANIFEST_UNKNOWN", http.StatusNotFound
	case problem.Invalid:
		return cmp.Or(invalidCodes[p.Field], "UNSUPPORTED"), http.StatusBadRequest
	case problem.Unsupported:
		return "UNSUPPORTED", http.StatusMethodNotAllowed
	case problem.Unavailable, problem.Timeout, problem.Canceled:
		return "UNAVAILABLE", http.StatusServiceUnavailable
	}
	return "UNKNOWN", http.StatusInternalServerError
}

// invalidCodes maps the field of an Invalid problem to an error code.
var invalidCodes = map[string]string{
	"body": "BLOB_UPLOAD_INVALID", "digest": "DIGEST_INVALID", "manifest": "MANIFEST_INVALID", "manifest.blobs": "MANIFEST_BLOB_UNKNOWN",
	"repository": "NAME_INVALID", "tag": "MANIFEST_INVALID",
}
