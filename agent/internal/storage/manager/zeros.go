package manager

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/stack"
	"github.com/berthd/berth/problem"
)

// zeroed reports whether the content of a new volume reads as zeros without being written.
func (v *volume) zeroed() bool { return v.backend.Capabilities().Zeroed && !v.spec.GetEncrypted() }

// unshared runs a step of stack.ZeroUnwritten on a range that no VM can write to.
func unshared(step func() error) error { return step() }

// growEncrypted grows an encrypted disk from its recorded size, and makes the new space read as zeros
// before a VM is notified. The caller holds the volume's lock, which keeps VMs from starting.
func (m *Manager) growEncrypted(ctx context.Context, v, recorded *volume) error {
	open, err := m.load(v.key)
	if err != nil {
		return err
	}
	attached := open != nil && open.Ready
	if attached {
		err = m.needStartedVMs(ctx, open)
	} else {
		err = v.needKey()
	}
	if err != nil {
		return err
	}
	before, err := v.backend.Stat(ctx, recorded.image)
	if err == nil {
		err = v.backend.Grow(ctx, v.image)
	}
	if err != nil {
		return err
	}
	if !attached {
		return m.withAttachment(ctx, v, v.key, storage.Use{Exclusive: true, VM: true}, func(a *attachment) error {
			return a.stack().ZeroUnwritten(ctx, recorded.bytes(), unshared)
		})
	}
	layers, exclusive := open.stack(), unshared
	layers.Bytes = v.bytes()
	if before.Bytes > recorded.image.Bytes { // a VM may already be using the space
		exclusive = func(step func() error) error { return m.quiesceVMs(ctx, open, true, step) }
	}
	return layers.ZeroUnwritten(ctx, recorded.bytes(), exclusive)
}

// needStartedVMs refuses a disk whose VM is about to open it, and would then see the size of its image.
func (m *Manager) needStartedVMs(ctx context.Context, a *attachment) error {
	started, err := m.eachVM(a, func(vm userVM) error { return vm.UpdateVolume(ctx, vm.ID, vm.disk) }) // changes nothing
	if err == nil && m.cfg.VMs != nil && started < len(a.Users) {
		return problem.New(problem.Unavailable, "", "the VM of volume %s is starting or stopping", a.Image.Label).WithRemedy("the volume grows afterwards")
	}
	return err
}

// verifyBlank keeps a VM from writing its image over a disk that has been filled since the cluster
// snapshot that its record comes from.
func (a *attachment) verifyBlank(ctx context.Context, c Claim) error {
	v := a.volume
	if !c.Fill || !v.state.GetBlank() || !v.state.GetBlankInDoubt() {
		return nil
	}
	var found string
	err := a.stack().Peek(ctx, func(path string) (err error) {
		found, err = stack.Signature(ctx, path)
		return err
	})
	if err != nil {
		return err
	}
	v.access = proto.CloneOf(v.access)
	v.state = v.access.GetVolume().GetState()
	v.state.Blank, v.state.BlankInDoubt = found == "", false
	return a.save()
}
