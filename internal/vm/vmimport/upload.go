package vmimport

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/flowcontrol"
	"github.com/berthd/berth/internal/vm/disksum"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upload is the sink that streams a disk to the cluster.
type upload struct {
	*run
	ctx    context.Context
	index  int
	size   int64
	stream berthv1.VMService_UploadVMDiskClient
	sum    disksum.Sum
	sent   int64
	shown  time.Time
	// failure is repeated, because several workers write.
	failure error
}

func (u *upload) send(m *berthv1.UploadVMDiskRequest) (err error) {
	if u.stream == nil {
		if u.stream, err = u.c.VMs.UploadVMDisk(u.ctx, grpc.ForceCodecV2(flowcontrol.Codec())); err != nil {
			return err
		}
		m.Namespace, m.Name, m.Id, m.Disk = u.c.Namespace(), u.Request.GetName(), u.id, u.Request.GetSpec().GetDisks()[u.index].GetName()
	}
	if err = u.stream.Send(m); errors.Is(err, io.EOF) { // the server has refused the upload
		err = u.result()
	}
	return err
}

// result waits until the server ends the upload.
func (u *upload) result() error {
	for {
		if _, err := u.stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// awaitReady starts the uploads, and waits until their nodes have created the volumes.
func awaitReady(uploads []*upload) error {
	for _, u := range uploads {
		if err := u.send(&berthv1.UploadVMDiskRequest{}); err != nil {
			return aboutDisk(u.Source.VM.Disks[u.index], err)
		}
	}
	for _, u := range uploads {
		if _, err := u.stream.Recv(); err != nil {
			return aboutDisk(u.Source.VM.Disks[u.index], err)
		}
	}
	return nil
}

func (u *upload) write(off int64, data []byte, done int64) error {
	if u.failure != nil {
		return u.failure
	}
	for at, chunk := range disksum.Chunks(data) {
		u.sum.Add(off+at, chunk)
		if u.failure = u.send(&berthv1.UploadVMDiskRequest{Offset: off + at, Data: chunk, DoneBytes: uint64(done)}); u.failure != nil {
			return u.failure
		}
		u.sent += int64(len(chunk))
	}
	if time.Since(u.shown) >= reportInterval {
		u.shown = time.Now()
		u.Disk(u.index, min(done, u.size), u.sent, false)
		u.failure = u.send(&berthv1.UploadVMDiskRequest{DoneBytes: uint64(done)})
	}
	return u.failure
}

func (u *upload) commit() error {
	u.Disk(u.index, u.size, u.sent, false)
	err := u.send(&berthv1.UploadVMDiskRequest{Checksum: u.sum.Bytes()})
	if err == nil {
		_ = u.stream.CloseSend() // it never fails
		err = u.result()
	}
	if err == nil {
		u.Disk(u.index, u.size, u.sent, true)
	}
	return err
}
