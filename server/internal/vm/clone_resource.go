package vm

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/delay"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/state"
)

const (
	// creationPoll is how often a call checks on the volumes of a new VM.
	creationPoll = 20 * time.Millisecond
	// undoTimeout limits how long a failed call waits for the deletion of its VM, which continues.
	undoTimeout = time.Minute
)

// seedKey is the context key of the definition that the write of a new VM starts from, in place of a stored one.
type seedKey struct{}

func (c creation) createResource(ctx context.Context, o *origin, dryRun bool) ([]string, error) {
	seed, warnings, err := c.seedOf(c.Store.View(), o)
	if err != nil {
		return nil, err
	}
	resp, err := c.Core.SetResource(context.WithValue(ctx, seedKey{}, seed), &berthv1.SetResourceRequest{
		Kind: resource.VM.Name, Namespace: c.namespace, Name: c.name, Spec: resource.Encode(seed.spec), Check: true, DryRun: dryRun,
	})
	if err == nil && !dryRun {
		seed.r = resp.GetResource()
		err = c.awaitVolumes(ctx, seed, o)
	}
	return append(warnings, resp.GetWarnings()...), err
}

// seedOf returns the definition of the new VM, without a resource.
func (c creation) seedOf(view *state.View, o *origin) (_ definition, warnings []string, _ error) {
	from := load(o.resource)
	spec, resolved := proto.CloneOf(from.spec), proto.CloneOf(from.resolved)
	if !o.same {
		resolved.Id, spec.Power, spec.PublicIp, spec.PublicAddress, spec.ExternalNetwork = uuid.NewString(), "", false, "", ""
		for _, n := range spec.GetNetworks() {
			n.Addresses, n.Mac = nil, ""
		}
		if resolved.GetCloudInit() != nil {
			resolved.CloudInit.Hostname = c.name
		}
	}
	if spec.Protected, resolved.CreatedStopped = false, c.stopped; c.stopped && spec.GetPower() != "" {
		spec.Power = berthv1.VMStopped
	}

	// The resolved values replace the keys and the size, which may have been deleted since.
	spec.SshKeys = slices.DeleteFunc(spec.SshKeys, func(name string) bool { return view.Resource(resource.SSHKey.Ref(c.namespace, name)) == nil })
	if sizeNamed(view, spec.GetSize()) == nil {
		spec.Size = ""
	}
	for _, drive := range [][2]*string{{&spec.Iso, &resolved.Iso}, {&spec.DriverIso, &resolved.DriverIso}} {
		if name, ref := drive[0], drive[1]; *ref != "" && view.ResolveImage(c.namespace, *ref) == nil {
			warnings = append(warnings, "the ISO "+*name+" no longer exists, so its drive is empty")
			*name, *ref = "", ""
		}
	}

	resolved.Disks = nil
	for _, disk := range append(from.qemuDisks(), &berthv1.QemuDisk{Name: stateDisk}) {
		name := disk.GetName()
		block, volume := spec.Disk(name), o.volumes[strings.TrimPrefix(name, stateDisk)]
		switch {
		case volumerules.IsRecovery(disk) && !o.recycled:
			spec.Disks = slices.DeleteFunc(spec.Disks, func(other *berthv1.VMDisk) bool { return other == block })
		case block.GetVolume() != "" && (o.same || block.GetReadOnly()) && volumerules.Find(view, c.namespace, block.GetVolume()) != nil:
			if !block.GetReadOnly() && !o.recycled {
				warnings = append(warnings, "the attached volume "+block.GetVolume()+" keeps its current content")
			}
		case volume != nil:
			own := &berthv1.VMOwnedDisk{Name: name, Volume: volume, Implied: from.resolved.Disk(name).GetImplied()}
			if resolved.Disks = append(resolved.Disks, own); o.recycled {
				own.RecycledId = from.resolved.Disk(name).GetRecycledId()
			}
			fitBlock(block, volume)
		case name == resource.RootDisk:
			return definition{}, nil, errNotCopied(name)
		case name != stateDisk:
			spec.Disks = slices.DeleteFunc(spec.Disks, func(other *berthv1.VMDisk) bool { return other == block })
			warnings = append(warnings, "the VM has no disk "+name+", because its content is not available")
		}
	}
	return definition{nil, spec, resolved}, warnings, nil
}

// fitBlock makes a disk's block, which may be nil, describe a volume that the VM owns.
func fitBlock(block *berthv1.VMDisk, volume *berthv1.VolumeSpec) {
	if block == nil {
		return
	}
	block.Volume, block.ReadOnly, block.Encrypted = "", block.GetReadOnly() && block.GetRestore() != "", volume.GetEncrypted()
	if block.GetPool() != "" {
		block.Pool = volume.GetPool()
	}
	if block.GetSizeMib() != 0 || block.GetName() != resource.RootDisk && block.GetClone()+block.GetRestore() == "" {
		block.SizeMib = max(block.GetSizeMib(), volume.GetSizeMib())
	}
}

// awaitVolumes waits until a new VM's volumes have their content. If one fails, it deletes the VM.
func (c creation) awaitVolumes(ctx context.Context, d definition, o *origin) error {
	step := ""
	for {
		view := c.Store.View()
		r := view.Resource(d.r.Ref())
		if r.GetCreateRevision() != d.r.GetCreateRevision() || r.GetDeleteTime() != nil {
			return problem.New(problem.Conflict, "name", "VM %q was deleted during its creation", c.name)
		}
		waiting, failure := load(r).creating(view)
		switch {
		case failure != "":
			c.undo(ctx, d, !o.recycled)
			return problem.New(problem.Conflict, "disks", "cannot create VM %q: %s", c.name, failure)
		case waiting == "":
			return nil
		case waiting != step:
			if step = waiting; c.progress("creating volume "+step, 0, 0) != nil {
				return ctx.Err()
			}
		}
		if err := delay.Sleep(ctx, creationPoll); err != nil {
			return err
		}
	}
}

// creating returns the first volume that has no content yet, and the reason if the creation of any has failed.
func (d definition) creating(view *state.View) (volume, failure string) {
	for _, disk := range d.resolved.GetDisks() {
		v, name := d.volume(view, disk.GetName()), d.volumeName(disk.GetName())
		switch {
		case v == nil:
			failure = cmp.Or(failure, text(d.r.GetStatus().GetDetails(), "pending"))
		case v.GetStatus() != berthv1.Volume_creating:
			continue
		case v.GetStatusReason() != "":
			failure = cmp.Or(failure, "volume "+name+": "+v.GetStatusReason())
		}
		volume = cmp.Or(volume, name)
	}
	return volume, failure
}

// undo deletes a VM whose creation has failed. With purge, it also destroys the volumes that were complete.
func (c creation) undo(ctx context.Context, d definition, purge bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	volumes := d.ownedVolumes(c.Store.View())
	_, err := c.Core.WriteResource(ctx, d.r.Ref(), nil, new(d.r.GetSpecRevision()), nil)
	for err == nil && c.Store.View().Resource(d.r.Ref()).GetCreateRevision() == d.r.GetCreateRevision() {
		err = delay.Sleep(ctx, creationPoll)
	}
	for _, v := range volumes {
		if v = volumerules.Stored(c.Store.View(), v); err == nil && purge && volumerules.Deleted(v) && v.GetStatus() != berthv1.Volume_deleting {
			err = c.PurgeVolume(ctx, v)
		}
	}
	if err != nil {
		c.Log.Warn("cannot delete a VM whose creation has failed", slog.String("namespace", c.namespace), slog.String("vm", c.name), slog.Any("error", err))
	}
}
