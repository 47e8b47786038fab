package backup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/image"
	restic "github.com/berthd/berth/internal/storage/backup"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// At a target, a driver that is a drivers.DiskReader streams each disk into a part of its own (see package
// internal/storage/backup). Each part has its own chain, so such a backup does not depend on other manifests.

const (
	// cleanupTimeout limits the deletion of a failed backup's parts.
	cleanupTimeout = time.Minute
	// maxUploads limits the concurrent runs of restic for one backup.
	maxUploads = 4
)

func hasParts(b *berthv1.Backup) bool { return b.GetFormatVersion() >= partsVersion }

// partWriter creates the parts of one backup.
type partWriter struct {
	t     *targetLocation
	b     *berthv1.Backup
	order *berthv1.BackupOrder
	// previous is the VM's last backup, or nil.
	previous *berthv1.Backup
	progress Tell
	plans    map[string]restic.Plan // by file
	// mu guards the parent and the reason of b.
	mu sync.Mutex
}

// policyOf returns the retention of an order.
func policyOf(o *berthv1.BackupOrder) *berthv1.BackupPolicy {
	policy := proto.CloneOf(cmp.Or(o.GetPolicy(), &berthv1.BackupPolicy{}))
	policy.Keep = o.GetRequest().GetKeep()
	return policy
}

// write stores the task's disks, and moves its other files to dir.
func (w *partWriter) write(ctx context.Context, reader drivers.DiskReader, task *drivers.Task, dir string) error {
	scratch, err := os.MkdirTemp(w.t.temp, "read-")
	if err != nil {
		return writeError(err)
	}
	defer os.RemoveAll(scratch)
	w.b.FormatVersion, w.plans = partsVersion, map[string]restic.Plan{}
	req := &drivers.ReadRequest{
		Dir: scratch, Consistent: w.b.GetConsistent(), Snapshots: !w.order.GetRequest().GetSkipSnapshots(), Series: "vm-" + w.t.repository.Series(), Track: w.track,
	}
	return reader.ReadDisks(ctx, task.ID, req, func(instant *drivers.Instant) error {
		w.b.Time = timestamppb.New(instant.At)
		if err := w.addAll(ctx, instant.Disks); err != nil {
			return err
		}
		for _, f := range instant.Files {
			if err := os.Rename(filepath.Join(scratch, f.File), filepath.Join(dir, f.File)); err != nil {
				return writeError(err)
			}
		}
		return addFiles(ctx, w.b, dir, instant.Files, w.progress)
	})
}

// entry returns the manifest's entry for a view. Its volume_id is empty if the order does not describe the view's volume.
func (w *partWriter) entry(view *drivers.DiskView) *berthv1.BackupDisk {
	f := &berthv1.BackupDisk{Name: view.Disk, File: view.File, VirtualSize: view.Size, Kind: string(view.Kind), Stamp: view.Stamp}
	described := slices.IndexFunc(w.order.GetVolumes(), func(v *berthv1.BackupDisk) bool {
		return v.GetName() == view.Disk && (view.Kind == drivers.FileFirmware || strings.HasSuffix(view.VolumeID, "/"+v.GetVolumeId()))
	})
	switch {
	case described >= 0:
		proto.Merge(f, w.order.GetVolumes()[described])
	case view.VolumeID == "" && view.Kind != drivers.FileSnapshot:
		f.Volume, f.VolumeId = fmt.Sprintf("vm-%.8s.%s", w.b.GetVmId(), cmp.Or(view.Disk, string(view.Kind))), vmID(w.b.GetVmId()+"/"+view.Disk)
	}
	return f
}

func (w *partWriter) track(view *drivers.DiskView) drivers.Marks {
	plan := w.t.parts.Plan(w.b.GetVmId(), w.entry(view).GetVolumeId(), int64(view.Size), policyOf(w.order))
	if w.order.GetRequest().GetFull() {
		plan.Parent, plan.Reason = "", "a full backup was requested"
	}
	w.plans[view.File] = plan
	return drivers.Marks{New: plan.Link, Since: plan.Parent, Keep: plan.Keep}
}

// addAll stores the views. Those with known changes come last and run concurrently, because starting restic
// takes most of their time.
func (w *partWriter) addAll(ctx context.Context, views []*drivers.DiskView) error {
	incremental := map[*drivers.DiskView]*berthv1.BackupDisk{}
	for _, view := range views {
		f := w.entry(view)
		if view.Kind == drivers.FileDisk {
			w.b.Disks = append(w.b.Disks, f)
		} else {
			w.b.Extras = append(w.b.Extras, f)
		}
		switch {
		case view.VolumeID != "" && f.GetVolumeId() == "":
			return problem.New(problem.Unavailable, "", "the volume of disk %q is being attached or detached", view.Disk).WithRemedy("try again")
		case view.Changes != nil:
			incremental[view] = f
		case !w.reuse(f):
			if err := w.upload(ctx, view, f); err != nil {
				return err
			}
		}
	}
	var uploads errgroup.Group
	uploads.SetLimit(maxUploads)
	for view, f := range incremental {
		uploads.Go(func() error { return w.upload(ctx, view, f) })
	}
	return uploads.Wait()
}

// reuse links an entry to the part of the previous backup, and reports true, if that has the same content.
func (w *partWriter) reuse(f *berthv1.BackupDisk) bool {
	old := fileNamed(w.previous, f.GetFile())
	if f.GetStamp() == "" || old.GetStamp() != f.GetStamp() || old.GetVolumeId() != f.GetVolumeId() || w.order.GetRequest().GetFull() {
		return false
	}
	if found, err := w.t.parts.Find(old.GetLink()); err != nil || found.GetDamaged() {
		return false
	}
	f.Link = old.GetLink()
	return true
}

func (w *partWriter) upload(ctx context.Context, view *drivers.DiskView, f *berthv1.BackupDisk) error {
	data, err := view.Open(ctx)
	if err != nil {
		return err
	}
	defer data.Close()
	plan, tracked := w.plans[view.File]
	if !tracked {
		plan = restic.FullPlan()
	}
	parent, err := w.t.parts.Save(ctx, w.b, f, &restic.Disk{
		Data: data, Size: int64(view.Size), Changes: view.Changes, ChangedBytes: view.ChangedBytes, Check: view.Check,
		Progress: func(done, total uint64) { w.progress("uploading "+cmp.Or(view.Disk, view.File), done, total) },
	}, plan)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.b.Parent = max(w.b.GetParent(), parent); parent == "" && view.Stamp == "" {
		w.b.Reason = cmp.Or(w.b.GetReason(), plan.Reason, view.Reason, "half of disk "+view.Disk+" has changed")
	}
	return err
}

// discard deletes the parts of a backup that has failed before its manifest. If it cannot, a later backup does.
func (t *targetLocation) discard(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_, _ = t.repository.Forget(ctx, t.parts.Of(id)...)
}

// expire deletes the backups that a policy does not keep, among those that mayExpire accepts, and the parts
// that no remaining backup needs. The last of all is the new backup. If the repository is busy, it marks
// that backup, and the next one tries again.
func (t *targetLocation) expire(ctx context.Context, all []*berthv1.Backup, mayExpire func(*berthv1.Backup) bool, policy *berthv1.BackupPolicy) (removed []string, err error) {
	if t.unreadable { // its parts are unknown
		return nil, nil
	}
	kept, expired := splitExpired(all, mayExpire, policy)
	deleted, snapshots := t.parts.Expire(all[len(all)-1].GetVmId(), kept, expired, time.Now())
	for _, b := range deleted {
		removed, snapshots = append(removed, b.GetId()), append(snapshots, t.snapshots[b.GetId()].snapshot)
	}
	if done, err := t.repository.Thin(ctx, policy, snapshots); err != nil {
		return nil, fmt.Errorf("the backup succeeded, but deleting older ones failed: %w", err)
	} else if !done {
		all[len(all)-1].RetentionDeferred = true
		return nil, nil
	}
	return removed, nil
}

// splitExpired applies a policy. A broken backup does not count, and stays until keep intact ones follow it.
func splitExpired(all []*berthv1.Backup, mayExpire func(*berthv1.Backup) bool, policy *berthv1.BackupPolicy) (kept, expired []*berthv1.Backup) {
	counts := func(b *berthv1.Backup) bool { return mayExpire(b) && faultOf(all, b) == "" }
	var times []time.Time
	for _, b := range where(all, counts) {
		times = append(times, b.GetTime().AsTime())
	}
	verdicts := restic.Kept(times, policy)
	for _, b := range all {
		keep := !mayExpire(b) || policy.GetKeep() == 0 || len(verdicts) < int(policy.GetKeep())
		if counts(b) {
			keep, verdicts = verdicts[0], verdicts[1:]
		}
		if keep {
			kept = append(kept, b)
		} else {
			expired = append(expired, b)
		}
	}
	return kept, expired
}

// unpack writes a part to a qcow2 file in dir.
func (t *targetLocation) unpack(ctx context.Context, f *berthv1.BackupDisk, dir string, progress Tell) (string, error) {
	found, err := t.parts.Find(f.GetLink())
	if err != nil {
		return "", err
	}
	raw, path := filepath.Join(dir, f.GetFile()), filepath.Join(dir, f.GetFile()+".qcow2")
	defer os.Remove(raw)
	if err := os.WriteFile(raw, nil, 0o600); err != nil {
		return "", writeError(err)
	}
	progress("fetching "+f.GetName(), 0, 0)
	if err := found.RestoreDisk(ctx, extents.Write, raw, true); err != nil {
		return "", err
	}
	if err := os.Truncate(raw, int64(f.GetVirtualSize())); err != nil {
		return "", writeError(err)
	}
	return path, image.Flatten(ctx, raw, "raw", "qcow2", path)
}
