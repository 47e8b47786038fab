package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// export responds with a VM's disk file. The response starts after the disk has been copied, so
// earlier errors get an HTTP status.
func (g *Gateway) export(w http.ResponseWriter, r *http.Request) {
	q := &berthv1.ExportAllocRequest{}
	if !g.wantsBytes(w, r, q, "BackupService/ExportAlloc") {
		return
	}
	stream, err := g.backups.ExportAlloc(callContext(r), q)
	if err != nil {
		WriteProblem(w, err)
		return
	}
	next := func() (*berthv1.CopyChunk, error) {
		for {
			frame, err := stream.Recv()
			if err != nil || frame.GetChunk() != nil {
				return frame.GetChunk(), err
			}
		}
	}
	part, err := next()
	if err != nil {
		WriteProblem(w, err)
		return
	}
	size, at := part.GetSize(), uint64(0)
	w.Header().Set("Content-Length", strconv.FormatUint(size, 10))
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s.%s"`, cmp.Or(part.GetDisk(), "machine"), cmp.Or(q.GetFormat(), "qcow2")))
	writeRawHeader(w, octets)
	for ; err == nil; part, err = next() {
		if at, err = part.AppendTo(w, at); err != nil {
			return // the client disconnected
		}
	}
	if !errors.Is(err, io.EOF) || at != size {
		g.abortResponse(r, err)
	}
}
