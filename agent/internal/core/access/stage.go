package access

import (
	"context"
	"os"

	"github.com/berthd/berth/agent/internal/storage/backup"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// stageBackup unpacks a backup into the recycle bin, as the persistent directory of its instance.
func (s *Server) stageBackup(ctx context.Context, backups *backup.Keeper, ref *berthv1.BackupRef, out *sender) error {
	b, layers, done, err := backups.AllLayers(ctx, ref.GetPlace(), ref.GetMachine(), ref.GetId(), out.progressFunc())
	defer done()
	if err != nil {
		return err
	}
	entry, err := stagedEntry(b)
	if err != nil {
		return err
	}
	unpacker, ok := drivers.As[drivers.DiskUnpacker](s.disks.Driver(b.GetDriver()), drivers.CapCopy)
	if !ok || s.disks.Retain == nil {
		return problem.New(problem.Unsupported, "node", "the node has no driver %q that can unpack the backup", b.GetDriver())
	}
	data, err := os.MkdirTemp(s.disks.Backups.Temp, "stage-")
	if err == nil {
		defer os.RemoveAll(data) // no-op once it is in the recycle bin
		err = persist.MkdirAll(persist.DiskDir(data, b.GetTask()), 0o711)
	}
	if err != nil {
		return problem.New(problem.Unavailable, "", "creating a directory for the disks: %w", err)
	}
	s.log.Info("unpacking a backup into the recycle bin", "backup", b.GetId(), "instance", entry.Instance())
	out.progressFunc()("writing the disks", 0, 0)
	if err := unpacker.UnpackDisks(ctx, layers, persist.DiskDir(data, b.GetTask())); err != nil {
		return err
	}
	if entry.Id, err = s.disks.Retain(entry, data); err != nil {
		return problem.New(problem.Unavailable, "", "moving the disks to the recycle bin: %w", err)
	}
	if err := out.sendResult(b, nil); err != nil {
		return err
	}
	return out.send(copyFrame(&berthv1.CopyFrame{Body: &berthv1.CopyFrame_Staged{Staged: entry}}))
}

// stagedEntry describes the bin entry for a backup, or explains why its VM cannot start from one.
func stagedEntry(b *berthv1.Backup) (*berthv1.RetainedDisk, error) {
	entry, job := b.Instance(), b.GetJob()
	task := job.GroupNamed(b.GetGroup()).TaskNamed(b.GetTask())
	switch {
	case entry == nil || task == nil || entry.GetJob() != job.GetName():
		return nil, problem.New(problem.Invalid, "id", "the manifest of backup %s does not describe its VM", b.GetId())
	case !job.KeepsDisks(b.GetGroup()):
		return nil, problem.New(problem.Unsupported, "id", "%s was ephemeral, and had no lasting identity", entry.Instance())
	case task.SharedStorage() != "":
		return nil, problem.New(problem.Conflict, "id", "%s has disks on shared storage, which can only be restored in place", entry.Instance()).
			WithRemedy("run its job, and then berth backup restore ALLOC, which also restores its identity")
	}
	entry.Reason = "unpacked from backup " + b.GetId()
	return entry, nil
}
