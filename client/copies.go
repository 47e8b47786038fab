package client

import (
	"io"
	"os"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FollowCopy calls the function each for every frame of a disk copy until the copy completes.
// Cancel the stream's context to abort the copy.
func FollowCopy(stream grpc.ServerStreamingClient[berthv1.CopyFrame], each func(*berthv1.CopyFrame) error) error {
	return receive(stream.Recv, each)
}

// CopyWriter reassembles a file from chunks.
type CopyWriter struct {
	// To receives the data. A regular file is written sparsely.
	To io.Writer
	// Size is the file's total size, known after the first chunk. Done counts the bytes received.
	Size, Done uint64
	complete   bool
}

// Take writes the next chunk.
func (w *CopyWriter) Take(c *berthv1.CopyChunk) (err error) {
	if w.Size == 0 {
		w.Size = c.GetSize()
	}
	if f := regularFile(w.To); f != nil && c.GetOffset() > w.Done {
		if _, err = f.Seek(int64(c.GetOffset()-w.Done), io.SeekCurrent); err == nil && len(c.GetData()) == 0 {
			err = f.Truncate(int64(c.GetOffset()))
		}
		w.Done = c.GetOffset()
	}
	if err == nil {
		w.Done, err = c.AppendTo(w.To, w.Done)
	}
	w.complete = w.Size > 0 && w.Done == w.Size
	if err != nil {
		return problem.New(problem.Invalid, "", "writing the file: %w", err)
	}
	return nil
}

// Close returns an error if the file is incomplete.
func (w *CopyWriter) Close() error {
	if !w.complete {
		return problem.New(problem.Unavailable, "", "the copy is incomplete: received %d of %d bytes", w.Done, w.Size)
	}
	return nil
}

// regularFile returns w as an *os.File if it is a regular file, and nil otherwise.
func regularFile(w io.Writer) *os.File {
	f, ok := w.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return f
}
