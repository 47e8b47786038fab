package command

import (
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fakeBackups copies VMs whose only disk holds "a disk", zeros up to 4 KiB, and "end".
type fakeBackups struct {
	berthv1.UnimplementedBackupServiceServer
	f       *fakeCluster
	backups []*berthv1.Backup
}

func (b *fakeBackups) checkVM(alloc, task string) error {
	b.f.mu.Lock()
	defer b.f.mu.Unlock()
	return b.f.checkVM(alloc, task)
}

func (b *fakeBackups) ExportAlloc(r *berthv1.ExportAllocRequest, s berthv1.BackupService_ExportAllocServer) error {
	if err := b.checkVM(r.GetAllocId(), r.GetTask()); err != nil {
		return err
	}
	if r.GetDisk() == "cut" {
		return s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Chunk{Chunk: &berthv1.CopyChunk{Size: 4096}}})
	}
	_ = s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Progress{Progress: &berthv1.CopyProgress{Step: "copying the disks", Done: 1 << 20, Total: 2 << 20}}})
	for _, c := range []*berthv1.CopyChunk{{Size: 5000}, {Data: []byte(r.GetFormat())}, {Offset: 4096, Data: []byte("end")}, {Offset: 5000}} {
		if err := s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Chunk{Chunk: c}}); err != nil {
			return err
		}
	}
	return nil
}

func (b *fakeBackups) CaptureImages(r *berthv1.CaptureImagesRequest, s berthv1.BackupService_CaptureImagesServer) error {
	if err := b.checkVM(r.GetAlloc().GetAllocId(), r.GetAlloc().GetTask()); err != nil {
		return err
	}
	return s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Image{Image: &berthv1.CapturedImage{
		Disk: "root", Image: &berthv1.Image{Namespace: r.GetNamespace(), Name: r.GetName(), Digest: "sha256:12"},
	}}})
}

func (b *fakeBackups) BackupAlloc(r *berthv1.BackupAllocRequest, s berthv1.BackupService_BackupAllocServer) error {
	if err := b.checkVM(r.GetAllocId(), r.GetTask()); err != nil {
		return err
	}
	made := &berthv1.Backup{
		Id: "b" + strconv.Itoa(len(b.backups)+1), Machine: "default/web.web[0]/server", Time: timestamppb.New(time.Now()), Target: "offsite",
		Disks: []*berthv1.BackupDisk{{Name: "root", Size: 3 << 20}},
	}
	if len(b.backups) == 0 || r.GetFull() {
		made.Reason = "a full backup was requested"
	} else {
		made.Parent = b.backups[len(b.backups)-1].GetId()
	}
	b.backups = append(b.backups, made)
	return s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Backup{Backup: made}})
}

func (b *fakeBackups) ListBackups(context.Context, *berthv1.BackupRef) (*berthv1.ListBackupsResponse, error) {
	return &berthv1.ListBackupsResponse{Backups: b.backups}, nil
}

func (b *fakeBackups) ListStoredBackups(context.Context, *berthv1.ListStoredBackupsRequest) (*berthv1.ListStoredBackupsResponse, error) {
	r := &berthv1.ListStoredBackupsResponse{}
	for _, one := range b.backups {
		r.Backups = append(r.Backups, &berthv1.StoredBackup{Id: one.GetId(), Kind: "vm", Target: "offsite", Namespace: "default", Name: "web.web[0]/server"})
	}
	return r, nil
}

func (b *fakeBackups) DeleteBackups(_ context.Context, r *berthv1.DeleteBackupsRequest) (*berthv1.ListStoredBackupsResponse, error) {
	b.backups = slices.DeleteFunc(b.backups, func(one *berthv1.Backup) bool {
		return r.GetTarget() == one.GetTarget() && slices.Contains(r.GetIds(), one.GetId())
	})
	return &berthv1.ListStoredBackupsResponse{}, nil
}

func (b *fakeBackups) VerifyBackup(r *berthv1.BackupRef, s berthv1.BackupService_VerifyBackupServer) error {
	for _, one := range b.backups {
		if r.GetId() == one.GetId() {
			return s.Send(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Backup{Backup: one}})
		}
	}
	return problem.New(problem.NotFound, "id", "backup %q not found", r.GetId())
}

func (b *fakeBackups) RestoreAlloc(r *berthv1.RestoreAllocRequest, s berthv1.BackupService_RestoreAllocServer) error {
	return b.VerifyBackup(&berthv1.BackupRef{Id: r.GetId()}, s)
}
