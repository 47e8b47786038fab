package gateway

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/peers"
)

// Routes with raw bodies: logs, files and snapshots. Disk exports are in export.go, and uploads in upload.go.

// headerDelay is how long to wait for a stream's first bytes before sending the response header.
// Errors until then get an HTTP status.
const headerDelay = time.Second

const (
	plainText = "text/plain; charset=utf-8"
	octets    = "application/octet-stream"
	ndjson    = "application/x-ndjson"
)

func (g *Gateway) logs(w http.ResponseWriter, r *http.Request) {
	q := &berthv1.LogsRequest{}
	if !g.wantsBytes(w, r, q, "AllocService/Logs") {
		return
	}
	stream, err := g.allocs.Logs(callContext(r), q)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	g.streamResponse(w, r, plainText, func() ([]byte, error) {
		frame, err := stream.Recv()
		return frame.GetData(), err
	})
}

func (g *Gateway) readFile(w http.ResponseWriter, r *http.Request) {
	q := &berthv1.ReadFileRequest{}
	if !g.wantsBytes(w, r, q, "AllocService/ReadFile") {
		return
	}
	stream, err := g.allocs.ReadFile(callContext(r), q)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	g.streamResponse(w, r, octets, func() ([]byte, error) {
		chunk, err := stream.Recv()
		return chunk.GetData(), err
	})
}

func (g *Gateway) saveSnapshot(w http.ResponseWriter, r *http.Request) {
	q := &berthv1.SaveSnapshotRequest{}
	if err := g.rawQuery(q, "OperatorService/SaveSnapshot", r); err != nil {
		WriteProblem(w, err)
		return
	}
	stream, err := g.admin.SaveSnapshot(callContext(r), q)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	g.streamResponse(w, r, octets, func() ([]byte, error) {
		chunk, err := stream.Recv()
		return chunk.GetData(), err
	})
}

// wantsBytes decodes a request for raw bytes. It returns false if it has already responded, with
// an error or with JSON frames.
func (g *Gateway) wantsBytes(w http.ResponseWriter, r *http.Request, into proto.Message, method string) bool {
	if strings.Contains(r.Header.Get("Accept"), ndjson) {
		g.serveREST(w, r)
		return false
	}
	if err := g.rawQuery(into, method, r); err != nil {
		WriteProblem(w, err)
		return false
	}
	return true
}

// rawQuery decodes a request from the path and the query.
func (g *Gateway) rawQuery(into proto.Message, method string, r *http.Request) error {
	m := rpcRoutes()[method]
	params := map[string]string{}
	if id := r.PathValue("alloc_id"); id != "" {
		params["alloc_id"] = id
	}
	if _, err := checkParameters(m, r, params); err != nil {
		return err
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return problem.New(problem.Invalid, "query", "%w", err)
	}
	if err := parseQuery(into, query, m, params); err != nil {
		return err
	}
	if id := params["alloc_id"]; id != "" {
		fields := into.ProtoReflect().Descriptor().Fields()
		into.ProtoReflect().Set(fields.ByName("alloc_id"), protoreflect.ValueOfString(id))
	}
	return nil
}

// chunk is the result of one receive. err is io.EOF at the end of the stream.
type chunk struct {
	data []byte
	err  error
}

// streamResponse writes a stream to the response. An error before the first bytes is sent as a problem. A
// later one aborts the connection, so that a partial body never looks complete.
func (g *Gateway) streamResponse(w http.ResponseWriter, r *http.Request, contentType string, next func() ([]byte, error)) {
	first := make(chan chunk, 1)
	read := func() { data, err := next(); first <- chunk{data, err} }
	if !g.cfg.Start(read) {
		WriteProblem(w, peers.ShuttingDown())
		return
	}
	timer := time.NewTimer(headerDelay)
	defer timer.Stop()
	var c chunk
	select {
	case c = <-first:
		if c.err != nil && !errors.Is(c.err, io.EOF) {
			WriteProblem(w, c.err)
			return
		}
		writeRawHeader(w, contentType)
	case <-timer.C:
		writeRawHeader(w, contentType)
		c = <-first
	}
	for ; c.err == nil; c.data, c.err = next() {
		if _, err := w.Write(c.data); err != nil {
			return // the client disconnected
		}
		_ = http.NewResponseController(w).Flush() // some ResponseWriters do not support this
	}
	if errors.Is(c.err, io.EOF) {
		return
	}
	g.abortResponse(r, c.err)
}

// abortResponse aborts the connection, so that a partial body never looks complete.
func (g *Gateway) abortResponse(r *http.Request, err error) {
	if r.Context().Err() == nil {
		g.cfg.Logger.Info("aborted a response", "path", r.URL.Path, "error", problem.From(err))
	}
	panic(http.ErrAbortHandler)
}

// writeRawHeader sends the header of a raw response.
func writeRawHeader(w http.ResponseWriter, contentType string) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)
	_ = http.NewResponseController(w).Flush()
}
