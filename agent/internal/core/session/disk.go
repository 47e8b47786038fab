package session

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FetchDisk streams a local allocation's sticky disk, as a tar archive, from the node that has it.
// NotFound means that it will never be available. The data is complete only if reading ends with
// io.EOF.
func (c *Client) FetchDisk(ctx context.Context, allocID string) (io.ReadCloser, error) {
	return c.FetchRetainedDisk(ctx, allocID, "")
}

// FetchRetainedDisk is like FetchDisk, but fetches the given disk from another node's recycle bin.
func (c *Client) FetchRetainedDisk(ctx context.Context, allocID, diskID string) (io.ReadCloser, error) {
	rpc, err := c.service()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := rpc.FetchDisk(ctx, &berthv1.FetchDiskRequest{NodeId: c.cfg.Node().GetId(), AllocId: allocID, DiskId: diskID})
	if err != nil {
		cancel()
		return nil, problem.From(err)
	}
	d := &diskReader{stream: stream, cancel: cancel}
	if d.next(); d.err != nil && !errors.Is(d.err, io.EOF) {
		cancel()
		return nil, d.err
	}
	return d, nil
}

// diskReader reads the chunks of a stream.
type diskReader struct {
	stream grpc.ServerStreamingClient[berthv1.FileChunk]
	cancel context.CancelFunc
	buf    []byte
	offset int64
	err    error // the stream's error, returned after the buffered data
}

// next receives the next chunk.
func (d *diskReader) next() {
	c, err := d.stream.Recv()
	switch {
	case errors.Is(err, io.EOF):
		d.err = io.EOF
	case err != nil:
		d.err = problem.From(err)
	case c.GetOffset() != d.offset:
		d.err = problem.New(problem.Internal, "", "the disk transfer has a gap at byte %d", d.offset)
	default:
		d.buf = c.GetData()
		d.offset += int64(len(d.buf))
	}
}

func (d *diskReader) Read(b []byte) (int, error) {
	for len(d.buf) == 0 {
		if d.err != nil {
			return 0, d.err
		}
		d.next()
	}
	n := copy(b, d.buf)
	d.buf = d.buf[n:]
	return n, nil
}

// Close closes the stream.
func (d *diskReader) Close() error {
	d.cancel()
	return nil
}
