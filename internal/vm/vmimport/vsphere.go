package vmimport

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"os"
	"time"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/problem"
)

// vsphereClient runs the vSphere reader for one URL. The reader is in berth-tools, because govmomi is large.
type vsphereClient struct {
	*Opener
	url string
}

func (o *Opener) openVSphere(ctx context.Context, url string) (all []*Source, _ error) {
	c := vsphereClient{o, url}
	var output bytes.Buffer
	if err := c.run(ctx, &vmdef.VSphereRequest{Action: vmdef.VSphereList}, &output, nil); err != nil {
		return nil, err
	}
	var vms []vmdef.VSphereVM
	if err := json.Unmarshal(output.Bytes(), &vms); err != nil {
		return nil, invalid("%s has printed an invalid list: %s", program.Tools, err)
	}
	for _, vm := range vms {
		all = append(all, &Source{
			VM: vm.VM, Format: "vsphere", Location: vm.Location, Running: vm.Running, version: vm.ID, volatile: true,
			copy: func(ctx context.Context, sinks []sink) error { return c.export(ctx, vm, sinks) },
			shutdown: func(ctx context.Context) error {
				return c.run(ctx, &vmdef.VSphereRequest{Action: vmdef.VSphereShutdown, ID: vm.ID}, nil, nil)
			},
		})
	}
	return all, nil
}

// run runs the program, and closes the pipes that it inherits.
func (c vsphereClient) run(ctx context.Context, q *vmdef.VSphereRequest, output io.Writer, pipes []*os.File) error {
	q.URL, q.Thumbprint = c.url, c.Thumbprint
	request, _ := json.Marshal(q) // it has only strings
	var message bytes.Buffer
	cmd, err := program.Tools.Helper(ctx, vmdef.VSphereReader)
	if err != nil {
		return err
	}
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = c.Env, bytes.NewReader(request), output, &message, pipes
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, time.Minute // it releases its lease
	err = cmd.Start()
	for _, p := range pipes {
		_ = p.Close()
	}
	if err == nil {
		err = cmd.Wait()
	}
	var failure vmdef.VSphereError
	switch {
	case ctx.Err() != nil || err == nil:
		return ctx.Err()
	case json.Unmarshal(message.Bytes(), &failure) == nil:
		return problem.New(failure.Kind, "", "%s", failure.Reason).WithRemedy("%s", failure.Remedy)
	}
	return invalid("%s has failed: %s", program.Tools, programError(err, message.String()))
}

// export copies all disks under one lease, which keeps the VM from starting.
func (c vsphereClient) export(ctx context.Context, vm vmdef.VSphereVM, sinks []sink) error {
	q := &vmdef.VSphereRequest{Action: vmdef.VSphereExport, ID: vm.ID}
	var readers, writers []*os.File
	closeReaders := func() {
		for _, r := range readers {
			_ = r.Close()
		}
	}
	defer closeReaders()
	for _, d := range vm.VM.Disks {
		r, w, err := os.Pipe()
		if err != nil {
			return err
		}
		defer w.Close()
		q.Disks, readers, writers = append(q.Disks, d.Label), append(readers, r), append(writers, w)
	}
	exited := make(chan error, 1)
	go func() { exited <- c.run(ctx, q, nil, writers) }()
	for i, d := range vm.VM.Disks {
		in := &eofReader{Reader: readers[i]}
		if err := diskimage.CopyStream(ctx, in, d.Bytes, sinks[i].write); err != nil {
			closeReaders()
			if cause := <-exited; in.ended { // the program knows why
				err = cmp.Or(cause, err)
			}
			return aboutDisk(d, err)
		}
		_, _ = io.Copy(io.Discard, in) // padding
	}
	if err := <-exited; err != nil {
		return err
	}
	return commitAll(sinks)
}

// eofReader records whether its reader has ended.
type eofReader struct {
	io.Reader
	ended bool
}

func (r *eofReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.ended = err != nil
	return n, err
}
