package client

import (
	"context"
	"errors"
	"io"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// AttachMachine connects in and out to the serial console of a bare-metal machine, until the
// console closes or ctx is cancelled. The reader in may be nil. A blocked Read may outlive the
// call.
func (c *Client) AttachMachine(ctx context.Context, start *berthv1.MachineConsoleStart, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Machines.AttachMachine(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&berthv1.MachineConsoleFrame{Body: &berthv1.MachineConsoleFrame_Start{Start: start}}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if in != nil {
		go func() { _, _ = io.Copy(consoleInput{stream}, in) }() // Recv reports a broken stream
	}
	for {
		frame, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			_, err = out.Write(frame.GetData())
		}
		if err != nil {
			return err
		}
	}
}

type consoleInput struct {
	stream berthv1.MachineService_AttachMachineClient
}

func (w consoleInput) Write(data []byte) (int, error) {
	return len(data), w.stream.Send(&berthv1.MachineConsoleFrame{Body: &berthv1.MachineConsoleFrame_Data{Data: data}})
}
