package vm

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// anyDefinitionLevel is the feature level from which a deleted VM's record may exceed maxOldRecord, or have no pool.
	anyDefinitionLevel = 5
	// maxOldRecord is the size in bytes up to which an older leader can change a volume's record.
	maxOldRecord = 56 << 10
)

// keepDefinition stores a deleted VM's definition with its first volume. It omits the other disks that have no data.
func (s *service) keepDefinition(ctx context.Context, d definition) error {
	view, r, resolved := s.Store.View(), proto.CloneOf(d.r), proto.CloneOf(d.resolved)
	if !d.needsKeeping(view) {
		return nil
	}
	resolved.Disks = slices.DeleteFunc(resolved.Disks, func(disk *berthv1.VMOwnedDisk) bool {
		v := cmp.Or(d.volume(view, disk.GetName()), d.recycled(view, disk)) // an interrupted recovery leaves some in the bin
		disk.RecycledId = v.GetState().GetId()
		return v == nil || v.GetStatus() != berthv1.Volume_ready
	})
	holder := d.definitionRecord()
	if len(resolved.GetDisks()) > 0 {
		if holder = proto.CloneOf(d.volume(view, resolved.GetDisks()[0].GetName())); holder == nil {
			return nil // it has not left the recycle bin, and still has the definition
		}
	}
	r.Status = &berthv1.ResourceStatus{Details: r.GetStatus().GetDetails()} // for its addresses
	r.Resolved = resource.Encode(resolved)
	encoded, err := proto.Marshal(r)
	if err != nil {
		return err
	}
	holder.State.DeletedVm = encoded
	if view.FeatureLevel() < anyDefinitionLevel && (proto.Size(holder) > maxOldRecord || footprint.DefinitionOnly(holder)) {
		return controllers.Waiting("the recycle bin can hold this VM once all servers are upgraded")
	}
	if footprint.DefinitionOnly(holder) { // a real volume is checked when it moves to the recycle bin
		if err := volumerules.CheckBinLimit(view, holder); err != nil {
			return err
		}
	}
	return s.putVolume(ctx, holder)
}

// needsKeeping reports whether a deleted VM can be recovered, and is not in the recycle bin yet.
func (d definition) needsKeeping(view *state.View) bool {
	root := d.volume(view, vmkind.RootDisk)
	if attached := d.spec.Disk(vmkind.RootDisk).GetVolume(); attached != "" {
		root = volumerules.Find(view, d.r.GetNamespace(), attached)
	}
	switch disks := d.resolved.GetDisks(); {
	case root == nil || root.GetStatus() != berthv1.Volume_ready || root.GetState().GetStandby():
		return false
	case d.neverCreated(view) && (len(disks) == 0 || disks[0].GetRecycledId() == ""):
		return false // an incomplete copy must not hide an earlier VM of its name
	}
	kept := volumerules.DeletedVMsNamed(view, d.r.GetNamespace(), d.r.GetName())
	return !slices.ContainsFunc(kept, func(vm *volumerules.DeletedVM) bool { return sameResource(vm.Resource, d.r) })
}

func sameResource(a, b *berthv1.Resource) bool {
	return a.GetName() == b.GetName() && a.GetCreateRevision() == b.GetCreateRevision()
}

// definitionRecord returns the record in the recycle bin for a VM that has no volume of its own.
func (d definition) definitionRecord() *berthv1.Volume {
	v := &berthv1.Volume{
		Namespace: d.r.GetNamespace(), Name: d.volumeName("_vm"), Type: berthv1.VolumeNamed, Spec: &berthv1.VolumeSpec{},
		State: &berthv1.VolumeState{Id: uuid.NewString(), DeleteTime: timestamppb.Now(), ExpireTime: timestamppb.New(time.Now().Add(berthv1.DefaultDiskRetention))},
	}
	v.Name = volumerules.BinName(v)
	return v
}

// dropDefinition removes the definitionRecord of a recovered VM. A real volume loses the definition when the VM takes it.
func (c creation) dropDefinition(ctx context.Context, holder *berthv1.Volume) {
	if !footprint.DefinitionOnly(holder) {
		return
	}
	err := controllers.Commit(ctx, c.Proposer, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_PoolVolumeChanged{PoolVolumeChanged: &berthv1.PoolVolumeChanged{Volume: holder, CheckRevision: holder.GetModifyRevision(), Remove: true}}
	})
	if err != nil {
		c.Log.Warn("a recovered VM stays in the recycle bin until it expires", slog.String("namespace", c.namespace), slog.String("vm", c.name), slog.Any("error", err))
	}
}

// Bin recovers deleted VMs for RecycleService.
type Bin struct{ *feature.Host }

// Recover is like VMService.RestoreVM for the deleted VM with an ID.
func (b Bin) Recover(ctx context.Context, namespace, name, id string) (warnings []string, _ error) {
	c := creation{service: &service{Host: b.Host}, namespace: namespace, name: name}
	o, err := c.recycledOrigin(id)
	if err != nil {
		return nil, err
	}
	return c.create(ctx, o, false)
}

// recycledOrigin returns the deleted VM whose ID has a prefix or, without one, the VM that was last deleted
// under the new VM's name.
func (c creation) recycledOrigin(idPrefix string) (*origin, error) {
	view := c.Store.View()
	find, key := lastDeleted, c.name
	if idPrefix != "" {
		find, key = deletedWithID, idPrefix
	}
	vm, err := find(view, c.namespace, key)
	if err != nil {
		return nil, err
	}
	name := vm.Resource.GetName()
	if sameResource(view.Resource(vmkind.VM.Ref(c.namespace, name)), vm.Resource) {
		return nil, problem.New(problem.Conflict, "name", "VM %q is still being deleted", name).WithRemedy("try again when it is gone")
	}
	o := &origin{resource: vm.Resource, volumes: map[string]*berthv1.VolumeSpec{}, same: name == c.name, recycled: true, holder: vm.Holder}
	for _, disk := range vm.Resolved.GetDisks() {
		if vm.Volume(view, disk) != nil {
			o.volumes[strings.TrimPrefix(disk.GetName(), stateDisk)] = disk.GetVolume()
		}
	}
	deleted := vm.Holder.GetState().GetDeleteTime().AsTime().Format(time.RFC3339)
	return o, c.progress(fmt.Sprintf("recovering %s (%.8s), deleted at %s", name, vm.ID(), deleted), 0, 0)
}

func deletedWithID(view *state.View, namespace, prefix string) (*volumerules.DeletedVM, error) {
	found := slices.DeleteFunc(volumerules.DeletedVMs(view, namespace), func(vm *volumerules.DeletedVM) bool {
		return len(prefix) < rpc.MinPrefix || !strings.HasPrefix(vm.ID(), prefix)
	})
	switch len(found) {
	case 0:
		return nil, problem.New(problem.NotFound, "recycled_id", "the recycle bin has no VM with the ID %.80q", prefix).WithRemedy("see %s", problem.Command("berth recycle list"))
	case 1:
		return found[0], nil
	}
	return nil, problem.New(problem.Invalid, "recycled_id", "%q matches %d deleted VMs", prefix, len(found)).WithRemedy("use a longer prefix")
}

func lastDeleted(view *state.View, namespace, name string) (*volumerules.DeletedVM, error) {
	found := volumerules.DeletedVMsNamed(view, namespace, name)
	if len(found) == 0 {
		return nil, problem.New(problem.NotFound, "name", "the recycle bin has no VM %.80q", name).
			WithRemedy("for the VM of a job, see %s; otherwise restore a backup with %s -backup latest %s", problem.Command("berth recycle list"), problem.Command("berth vm recover"), name)
	}
	last, root := found[len(found)-1], name+"."+vmkind.RootDisk
	// Earlier releases dropped the definitions of large VMs, and left only their volumes.
	for v := range view.VolumesWithPrefix(namespace, root+"~") {
		if v.GetStatus() == berthv1.Volume_ready && len(v.GetState().GetClaimNodes()) > 0 && v.GetState().GetDeleteTime().AsTime().After(last.Holder.GetState().GetDeleteTime().AsTime()) &&
			!slices.Contains(last.RecordIDs(), v.GetState().GetId()) {
			return nil, problem.New(problem.Conflict, "name", "the recycle bin has the root disk of a later VM %q, but not its definition", name).
				WithRemedy("restore that disk with %s %s, or recover the earlier VM with %s",
					problem.Command("berth volume restore"), root, problem.Flag("id").With(fmt.Sprintf("%.8s", last.ID())))
		}
	}
	return last, nil
}
