package manager

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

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
		if err := progressFile(m.commitOf(op).StateFile()).clear(); err != nil {
			return err
		}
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
	removed := drivers.Devices{Disks: op.GetRemovedDisks(), NICs: op.GetRemovedNetworks()}
	resumer, resumes := d.(drivers.VolumeResumer)
	switch own := op.GetSnapshot().GetOwnDisks(); {
	case resumes && op.GetSnapshot().GetMemory():
		memoryFile, err := memoryOf(ctx, members)
		if err != nil {
			return err
		}
		return resumer.ResumeWith(ctx, id, order.GetName(), memoryFile, own, removed, m.commitOf(op), replace)
	case d != nil:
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
