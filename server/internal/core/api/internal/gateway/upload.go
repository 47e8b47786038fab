package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// Routes whose request body is a file.

// uploadChunk is the number of bytes per frame of an upload.
const uploadChunk = 64 << 10

func (g *Gateway) restoreSnapshot(w http.ResponseWriter, r *http.Request) {
	stream, err := g.admin.RestoreSnapshot(callContext(r))
	if err != nil {
		WriteProblem(w, err)
		return
	}
	send := func(data []byte) error { return stream.Send(&berthv1.SnapshotChunk{Data: data}) }
	upload(w, r, "snapshot", send, stream.CloseAndRecv)
}

func (g *Gateway) importImage(w http.ResponseWriter, r *http.Request) {
	first, err := imageMetadata(r)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	stream, err := berthv1.NewImageServiceClient(g.cfg.Conn).ImportImage(callContext(r))
	if err != nil {
		WriteProblem(w, err)
		return
	}
	_ = stream.Send(first) // CloseAndRecv returns the error
	send := func(data []byte) error { return stream.Send(&berthv1.ImportImageRequest{Data: data}) }
	upload(w, r, "image", send, stream.CloseAndRecv)
}

// imageMetadata returns the first message of an import, from the path and the query.
func imageMetadata(r *http.Request) (*berthv1.ImportImageRequest, error) {
	image := &berthv1.Image{Name: r.PathValue("name")}
	first := &berthv1.ImportImageRequest{Image: image}
	var private string
	fields := map[string]*string{
		"arch": &image.Arch, "checksum": &first.Checksum, "description": &image.Description,
		"firmware": &image.Firmware, "format": &image.Format, "os": &image.Os, "namespace": &first.Namespace, "private": &private,
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, problem.New(problem.Invalid, "query", "%w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		switch {
		case fields[name] == nil:
			return nil, problem.New(problem.Invalid, "query", "unknown parameter %q", name).
				WithRemedy("use %s", rpc.OrList(slices.Sorted(maps.Keys(fields))))
		case len(query[name]) > 1:
			return nil, problem.New(problem.Invalid, name, "the parameter is repeated")
		}
		*fields[name] = query.Get(name)
	}
	if first.Private, err = strconv.ParseBool(cmp.Or(private, "false")); err != nil {
		return nil, problem.New(problem.Invalid, "private", "must be true or false, got %.80q", private)
	}
	if _, err := proto.Marshal(first); err != nil {
		return nil, problem.New(problem.Invalid, "query", "the name and the parameters must be valid UTF-8")
	}
	return first, nil
}

// upload sends the request body to a stream, and responds with the stream's result. If the body is
// incomplete, the stream is canceled with the request and never finished.
func upload[R proto.Message](w http.ResponseWriter, r *http.Request, noun string, send func([]byte) error, finish func() (R, error)) {
	if err := sendBody(w, r, send); err != nil {
		WriteProblem(w, problem.New(problem.Invalid, "body", "reading the %s: %w", noun, err))
		return
	}
	resp, err := finish()
	if err != nil {
		WriteProblem(w, err)
		return
	}
	data, err := toJSON(resp)
	if err != nil {
		WriteProblem(w, fmt.Errorf("writing the response: %w", err))
		return
	}
	w.Header().Set("Content-Type", jsonCodec{}.ContentType(nil))
	_, _ = w.Write(data) // fails only if the client disconnected
}

// sendBody sends a request body in chunks. A stalled client is disconnected after a timeout.
func sendBody(w http.ResponseWriter, r *http.Request, send func([]byte) error) error {
	control := http.NewResponseController(w)
	defer func() { _ = control.SetReadDeadline(time.Time{}) }()
	buffer := make([]byte, uploadChunk)
	for {
		_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // some ResponseWriters do not support this
		n, err := r.Body.Read(buffer)
		if n > 0 && send(buffer[:n]) != nil {
			return nil // the stream is closed, and finishing it returns the error
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
	}
}
