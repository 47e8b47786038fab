package manager

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/backup"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// member is one of the volumes of an order for a whole VM.
type member struct {
	*volume
	snapshotter storage.Snapshotter
	snapshot    storage.Snapshot
	// part replaces snapshot in a restore, once it has been found.
	part backup.Volume
	// progress is shared by the members of a restore. before is the size of the preceding ones.
	progress *restoreProgress
	before   int64
	// attached is the attachment that the VM uses, or nil.
	attached *attachment
}

// serveVM performs a snapshot_vm or revert_vm order.
func (m *Manager) serveVM(ctx context.Context, order *berthv1.VolumeOrder, stream Stream) (*berthv1.VolumeResult, error) {
	op := order.GetVm()
	if alloc := op.GetAllocId(); alloc != "" && !validID.MatchString(alloc) || len(order.GetVolumes()) == 0 || op.GetSnapshot().GetId() == "" && op.GetRestore() == nil {
		return nil, problem.New(problem.Invalid, "vm", "the order has an invalid allocation, no volumes or no snapshot")
	}
	result, err := m.serveMembers(ctx, order, stream)
	// An error would cancel a revert, which must not happen once it has changed anything.
	if err != nil && order.GetAction() == berthv1.VolumeOrder_revert_vm &&
		(m.revertOf(op.GetAllocId()).read() == reverting+op.GetId() || problem.Is(err, problem.Unavailable) || ctx.Err() != nil) {
		return &berthv1.VolumeResult{Unfinished: problem.From(err).Error()}, nil
	}
	return result, err
}

// serveMembers performs the order of serveVM with the locks of all its volumes.
func (m *Manager) serveMembers(ctx context.Context, order *berthv1.VolumeOrder, stream Stream) (*berthv1.VolumeResult, error) {
	op := order.GetVm()
	var members []*member
	var keys []string
	for _, access := range order.GetVolumes() {
		v, err := m.resolve(access)
		if err != nil {
			return nil, err
		}
		x := &member{volume: v}
		if members, keys = append(members, x), append(keys, v.key); op.GetRestore() != nil {
			continue
		}
		if x.snapshotter, err = capability[storage.Snapshotter](v, "snapshots"); err != nil {
			return nil, err
		}
		if x.snapshot, err = v.snapshot(op.GetSnapshot().GetId()); err != nil {
			return nil, err
		}
	}
	reportTo(stream, members)
	run := func() (*berthv1.VolumeResult, error) {
		for _, x := range members {
			a, err := m.load(x.key)
			if err != nil {
				return nil, err
			}
			if a != nil && a.Users[op.GetAllocId()].Alloc != "" {
				x.attached = a
			}
		}
		if order.GetAction() == berthv1.VolumeOrder_revert_vm {
			return &berthv1.VolumeResult{}, m.revertVM(ctx, order, stream, members)
		}
		return m.snapshotVM(ctx, order, members)
	}
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		inner := run
		run = func() (*berthv1.VolumeResult, error) { return locked(ctx, m, key, inner) }
	}
	return run()
}

var errNotRunning = problem.New(problem.Unavailable, "", "the VM is starting or stopping")

// vmOf returns the driver and the task ID of the VM in an order, or errNotRunning.
func (m *Manager) vmOf(op *berthv1.VMOperation) (drivers.VolumeSnapshotter, string, error) {
	if m.cfg.VMs == nil || op.GetAllocId() == "" {
		return nil, "", errNotRunning
	}
	for _, vm := range m.cfg.VMs(op.GetAllocId()) {
		if d, ok := vm.VolumeUser.(drivers.VolumeSnapshotter); vm.Task == op.GetSnapshot().GetTask() {
			if !ok {
				return nil, "", problem.New(problem.Unsupported, "task", "the task's driver cannot include volumes in its snapshots")
			}
			return d, vm.ID, nil
		}
	}
	return nil, "", errNotRunning
}

// snapshotVM takes the snapshot on all volumes, or leaves it on none.
func (m *Manager) snapshotVM(ctx context.Context, order *berthv1.VolumeOrder, members []*member) (_ *berthv1.VolumeResult, err error) {
	discard := func(ctx context.Context) error {
		return m.inParallel(members, func(x *member) error { return x.snapshotter.DeleteSnapshot(ctx, x.image, x.snapshot) })
	}
	defer func() {
		if err != nil {
			limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
			defer cancel()
			if failure := discard(limited); failure != nil {
				m.log.Warn("cannot delete an incomplete snapshot of a VM", "alloc", order.GetVm().GetAllocId(), "error", failure)
			}
		}
	}()
	if err := discard(ctx); err != nil { // the parts that an interrupted order has left are from another instant
		return nil, err
	}
	d, id, err := m.vmOf(order.GetVm())
	if err != nil {
		return nil, err
	}
	s, copies := order.GetVm().GetSnapshot(), map[*member]storage.Copier{}
	with := &drivers.SnapshotVolumes{ID: s.GetId()}
	for _, x := range members {
		if x.attached == nil || !x.attached.Ready || x.attached.Lost != "" {
			return nil, problem.New(problem.Conflict, "", "the VM does not have volume %s open", x.image.Label).WithRemedy("see the allocation's events")
		}
		finish, err := x.prepareSnapshot(ctx, x.snapshot.Name)
		defer finish()
		if err != nil {
			return nil, err
		}
		target, err := x.beginCopy(ctx, x.attached.Users[order.GetVm().GetAllocId()])
		if err != nil {
			return nil, err
		}
		if target != nil {
			with.Copies, copies[x] = append(with.Copies, *target), x.backend.(storage.Copier)
		}
	}
	with.Take = func(copied bool) error {
		return m.inParallel(members, func(x *member) (err error) {
			if copier := copies[x]; copier != nil && copied {
				return copier.CommitCopy(ctx, x.image, x.snapshot.Name)
			}
			x.snapshot.Handle, err = x.snapshotter.Snapshot(ctx, x.image, x.snapshot.Name)
			return err
		})
	}
	own, err := d.SnapshotWith(ctx, id, &drivers.SnapshotRequest{Name: order.GetName(), Description: s.GetDescription(), Consistent: s.GetConsistent()}, with)
	if err != nil {
		return nil, retryUnknownVM(err)
	}
	result := &berthv1.VolumeResult{OwnDisks: own}
	for _, x := range members {
		result.Snapshots = append(result.Snapshots, &berthv1.VolumeSnapshot{Name: x.snapshot.Name, Handle: x.snapshot.Handle, UsedMib: x.snapshotMiB(ctx, x.snapshot.Name)})
	}
	return result, nil
}

// beginCopy returns the disk to which the VM mirrors a volume whose snapshot is a whole copy, or nil.
func (x *member) beginCopy(ctx context.Context, c Claim) (*drivers.Volume, error) {
	copier, ok := x.backend.(storage.Copier)
	if !ok || c.State {
		return nil, nil
	}
	path, err := copier.BeginCopy(ctx, x.image, x.headerBytes())
	if path == "" || err != nil {
		return nil, err
	}
	target := *x.attached
	target.Device = storage.Device{Path: path}
	opened, err := target.opened(c)
	return opened.Disk, err
}

func (m *Manager) inParallel(members []*member, do func(*member) error) error {
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, x := range members {
		wg.Go(func() {
			panicked := panics.Catch(m.log, panics.Controller, func() { errs[i] = do(x) }, "volume", x.key)
			errs[i] = cmp.Or(panicked, errs[i])
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// The file of revertOf holds one of these, followed by the operation's ID.
const reverting, reverted = "reverting ", "reverted "

// revertOf returns the file that records an allocation's last revert. It survives a reboot, and keeps the VM
// from starting with only some of its volumes reverted.
func (m *Manager) revertOf(alloc string) progressFile {
	return progressFile(filepath.Join(m.cfg.DataDir, "pools", ".reverts", cmp.Or(alloc, "none")))
}

// revertVM begins or continues a revert.
func (m *Manager) revertVM(ctx context.Context, order *berthv1.VolumeOrder, stream Stream, members []*member) error {
	op := order.GetVm()
	progress := m.revertOf(op.GetAllocId())
	replace := func() error {
		if err := progress.write(reverting + op.GetId()); err != nil {
			return err
		}
		if op.GetRestore() != nil && members[0].part == nil { // the order is repeated
			if err := m.findParts(ctx, order, members); err != nil {
				return err
			}
		}
		for _, x := range members {
			if err := m.revertMember(ctx, x, op.GetAllocId()); err != nil {
				return err
			}
		}
		return progress.write(reverted + op.GetId())
	}
	switch state := progress.read(); {
	case state == reverted+op.GetId(): // the answer was lost, and the guest has written since
		return nil
	case op.GetAllocId() == "" && op.GetRestore() != nil && op.GetRestore().GetTarget() == "":
		// The VM's node was removed. If only that node had the destination, no retry can succeed.
		if err := m.findParts(ctx, order, members); err != nil {
			return err
		}
		return replace()
	case state == reverting+op.GetId() || op.GetAllocId() == "":
		return replace()
	}
	d, id, err := m.vmOf(op)
	switch {
	case errors.Is(err, errNotRunning) && m.cannotStart(op.GetAllocId(), members):
	case errors.Is(err, errNotRunning) && !slices.ContainsFunc(members, func(x *member) bool { return x.attached != nil }):
		return problem.New(problem.Conflict, "alloc_id", "the VM has exited").WithRemedy("revert it when it has started again")
	case err != nil:
		return err
	}
	if op.GetRestore() != nil {
		err = retryUnknownVM(m.restoreVM(ctx, order, stream, members, d, id, replace))
	} else {
		err = retryUnknownVM(m.revertToSnapshot(ctx, order, members, d, id, replace))
	}
	if err != nil && progress.read() == reverted+op.GetId() {
		m.log.Warn("a reverted VM did not start; its restart policy applies", "alloc", op.GetAllocId(), "error", err)
		return nil
	}
	return err
}

// cannotStart reports whether a VM is kept from starting by a revert or a restore that was abandoned.
func (m *Manager) cannotStart(alloc string, members []*member) bool {
	return strings.HasPrefix(m.revertOf(alloc).read(), reverting) ||
		slices.ContainsFunc(members, func(x *member) bool { return x.attached == nil && x.state.GetRestore().Incomplete() })
}

// revertToSnapshot is like restoreVM for a snapshot.
func (m *Manager) revertToSnapshot(ctx context.Context, order *berthv1.VolumeOrder, members []*member, d drivers.VolumeSnapshotter, id string, replace func() error) error {
	for _, x := range members {
		if err := m.checkRevert(ctx, x); err != nil {
			return problem.New(problem.Conflict, "", "cannot revert volume %s: %w", x.image.Label, err)
		}
	}
	op := order.GetVm()
	switch own := op.GetSnapshot().GetOwnDisks(); {
	case d != nil:
		removed := drivers.Devices{Disks: op.GetRemovedDisks(), NICs: op.GetRemovedNetworks()}
		return d.RevertWith(ctx, id, order.GetName(), own, removed, m.commitOf(op), replace)
	case own:
		return problem.New(problem.Conflict, "", "the snapshot has disks that are not volumes, which cannot be reverted before the VM has started").
			WithRemedy("first restore the incomplete disks from a backup")
	}
	return replace()
}

// checkUnread refuses a volume that cannot be detached.
func (m *Manager) checkUnread(x *member) error {
	all, _ := m.attachments(x.key) // the revert reports an unreadable record
	if slices.ContainsFunc(all, func(a *attachment) bool { return a.volume.key == x.key && a.Lock != x.key }) {
		return problem.New(problem.Conflict, "", "a backup or a copy is reading volume %s", x.image.Label)
	}
	return nil
}

// checkRevert finds the reasons for which a revert would fail after the VM has been powered off.
func (m *Manager) checkRevert(ctx context.Context, x *member) error {
	if err := m.checkUnread(x); err != nil {
		return err
	}
	if copier, ok := x.backend.(storage.Copier); ok {
		return copier.CheckRevert(ctx, x.image, x.snapshot)
	}
	_, survey, err := x.survey(ctx)
	if err == nil && survey.GetListed() && !slices.ContainsFunc(survey.GetSnapshots(), func(s *berthv1.VolumeSnapshot) bool { return s.GetName() == x.snapshot.Name }) {
		return errors.New("its pool no longer holds the snapshot")
	}
	return err
}

// claimsOf returns the directory with an allocation's claims on the volumes that a revert has detached. Otherwise
// only an attachment records a claim, and a stopped VM does not open its volumes again.
func (m *Manager) claimsOf(alloc string) string {
	return filepath.Join(m.cfg.RunDir, "reverts", cmp.Or(alloc, "none"))
}

// revertMember reverts a volume whose VM has no process.
func (m *Manager) revertMember(ctx context.Context, x *member, alloc string) error {
	saved := progressFile(filepath.Join(m.claimsOf(alloc), x.key))
	switch a := x.attached; {
	case a == nil:
	case a.Ready && a.stack().OnBlockDevice():
		// The driver keeps the device's path, which another volume could take if this one were detached.
		err := m.replaceMember(ctx, x, a)
		_, keyErr := a.opened(a.Users[alloc]) // writes the key file that the VM opens
		return cmp.Or(err, keyErr)
	default: // a revert may replace the volume's file
		claim, err := json.Marshal(a.Users[alloc])
		if err == nil {
			err = saved.write(string(claim))
		}
		if err == nil {
			err = m.leave(ctx, x.key, alloc)
		}
		if err != nil {
			return err
		}
	}
	replaceErr := m.replaceMember(ctx, x, nil)
	rejoinErr := m.rejoin(ctx, x.volume, saved) // also after a failure
	return cmp.Or(replaceErr, rejoinErr)
}

// replaceMember replaces a volume's content, through held unless that is nil.
func (m *Manager) replaceMember(ctx context.Context, x *member, held *attachment) error {
	if x.part != nil {
		return m.overwriteMember(ctx, x, held)
	}
	if held == nil {
		if err := m.revert(ctx, x.volume, x.snapshotter, x.snapshot); !problem.Is(err, problem.Unsupported) {
			return err
		}
	}
	return m.revertByCopy(ctx, x.volume, held, x.snapshot)
}

// rejoin attaches a volume for its saved claim, if it has one.
func (m *Manager) rejoin(ctx context.Context, v *volume, saved progressFile) error {
	var c Claim
	if text := saved.read(); text == "" {
		return nil
	} else if err := json.Unmarshal([]byte(text), &c); err != nil {
		return err
	}
	defer m.wakeMonitor()
	a, err := m.join(ctx, v, c)
	if err == nil {
		_, err = a.opened(c) // writes the key file that the VM opens
	}
	if err != nil {
		return err
	}
	return saved.clear()
}
