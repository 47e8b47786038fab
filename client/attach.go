package client

import (
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Attach connects in and out to a task's console or display. It returns nil when the task side
// closes the session, and an error if writing to out fails or ctx is cancelled. The reader in may
// be nil, and reaching its EOF does not close the session.
//
// If in.Read blocks, the goroutine that called it may outlive Attach. After Attach has returned,
// that goroutine accesses nothing except the reader.
func (c *Client) Attach(ctx context.Context, start *berthv1.AttachStart, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Allocs.Attach(ctx)
	if err != nil {
		return err
	}
	first := &berthv1.AttachFrame{Body: &berthv1.AttachFrame_Start{Start: start}}
	if err := stream.Send(first); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if in != nil {
		go func() {
			buf := make([]byte, chunkBytes)
			for {
				n, err := in.Read(buf)
				if n > 0 && ctx.Err() == nil {
					frame := &berthv1.AttachFrame{Body: &berthv1.AttachFrame_Data{Data: buf[:n]}}
					if stream.Send(frame) != nil {
						return // Recv reports the error
					}
				}
				if err != nil || ctx.Err() != nil {
					return
				}
			}
		}()
	}
	for {
		frame, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return problem.New(problem.Unavailable, "", "the session closed unexpectedly")
		case err != nil:
			return err
		case frame.GetDone():
			return nil
		}
		if _, err := out.Write(frame.GetData()); err != nil {
			return err
		}
	}
}
