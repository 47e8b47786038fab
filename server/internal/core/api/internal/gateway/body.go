package gateway

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
)

// Limits of a request.
const (
	MaxBody    = 1 << 20 // bytes of a JSON body
	MaxRequest = 4 << 20 // bytes of a gRPC request, and of a JSON body with a job and its source
	MaxNesting = 64      // depth of messages and of values in a Struct

	bodyTimeout = 30 * time.Second // for a JSON body, or the next bytes of an upload
)

// body is a fully read JSON request body. It records its decoding error, because the generated
// code keeps only the message.
type body struct {
	*bytes.Reader
	problem error
}

func (b *body) Close() error { return nil }

// readBody reads a request body within the size and time limits.
func readBody(w http.ResponseWriter, r *http.Request) (*body, error) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // some ResponseWriters do not support this
	limit := int64(MaxBody)
	if strings.HasPrefix(r.URL.Path, "/v1/jobs") {
		limit = MaxRequest
	}
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	_ = control.SetReadDeadline(time.Time{})
	var tooLong *http.MaxBytesError
	switch {
	case errors.As(err, &tooLong):
		return nil, problem.New(problem.Invalid, "body", "the body is longer than %d KiB", limit>>10)
	case err != nil:
		return nil, problem.New(problem.Invalid, "body", "reading the body: %w", err)
	}
	return &body{Reader: bytes.NewReader(data)}, nil
}
