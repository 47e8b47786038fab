package berthv1

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"
)

const (
	// DefaultDiskRetention is how long the recycle bin keeps disks unless stateful.recycle is set.
	DefaultDiskRetention = 7 * 24 * time.Hour
	// UnsizedDiskMiB is what a VM disk counts against quotas if the servers know neither its size nor
	// that of its image. A tenant's larger image needs a size.
	UnsizedDiskMiB = 10 << 10
)

// KeepsDisks reports whether each instance of the named group keeps its disks across allocations.
// The result is computed rather than stored, so it also applies to jobs stored by earlier
// releases.
func (x *Job) KeepsDisks(group string) bool {
	g := x.GroupNamed(group)
	return g.GetStateful().GetStickyDisk() || x.GetType() == Job_service && !g.GetEphemeral() && g.HasPersistentDisks()
}

// KeepsLocalDisks is like KeepsDisks, but false if all disks are on shared storage.
func (x *Job) KeepsLocalDisks(group string) bool {
	return x.KeepsDisks(group) && !x.GroupNamed(group).Leased()
}

// HasInstanceVolume reports whether each instance of the named group keeps its data in a volume of its own.
// The disks of a bare-metal machine stay in the machine.
func (x *Job) HasInstanceVolume(group string) bool {
	return x.KeepsDisks(group) && x.GroupNamed(group).MetalTask() == nil
}

// HasStickyFiles reports whether the group's sticky disk is used by a task that is not a VM with disks.
func (g *Group) HasStickyFiles() bool {
	return g.GetStateful().GetStickyDisk() && slices.ContainsFunc(g.GetTasks(), func(t *Task) bool { return !t.HasPersistentDisks() })
}

// SameVM reports whether two directories are those of the same task on the same storage.
func (x *SharedDirectory) SameVM(o *SharedDirectory) bool {
	return x.GetStorage() == o.GetStorage() && x.GetTask() == o.GetTask()
}

// DiskRetention returns how long the group's unused disks are kept, and whether the spec sets the
// retention explicitly.
func (g *Group) DiskRetention() (retention time.Duration, explicit bool) {
	if d := g.GetStateful().GetRecycle(); d != nil {
		return d.AsDuration(), true
	}
	return DefaultDiskRetention, false
}

// PersistentDisk describes one disk that a driver keeps for a task.
type PersistentDisk struct {
	Task string `json:"task"`
	Name string `json:"name"`
	// Image and Checksum identify the initial content; both are empty for a blank disk.
	Image    string `json:"image,omitempty"`
	Checksum string `json:"checksum,omitempty"`
	// Storage names the shared storage; empty for a disk on the node.
	Storage string `json:"storage,omitempty"`
}

// SameName reports whether d and o describe the same disk of the same task.
func (d PersistentDisk) SameName(o PersistentDisk) bool { return d.Task == o.Task && d.Name == o.Name }

// Satisfies reports whether an existing disk that was created as d can be reused for want. Adding
// or removing a checksum, or removing the image, does not require a new disk.
func (d PersistentDisk) Satisfies(want PersistentDisk) bool {
	sameImage := d.Image == want.Image && (d.Checksum == want.Checksum || d.Checksum == "" || want.Checksum == "")
	return d.SameName(want) && d.Storage == want.Storage && (sameImage || want.Image == "")
}

// PersistentDisks returns the disks that drivers keep for the group's tasks.
func (g *Group) PersistentDisks() (all []PersistentDisk) {
	for _, t := range g.GetTasks() {
		all = append(all, t.traits().disks(t)...)
	}
	return all
}

func (qemuTraits) disks(t *Task) (all []PersistentDisk) {
	config := t.GetConfig()
	storage := text(config, "storage")
	root := PersistentDisk{t.GetName(), "root", text(config, "image"), text(config, "checksum"), storageOf(storage, "")}
	for _, v := range values(config, "disks", "disk") {
		block := v.GetStructValue()
		d := PersistentDisk{t.GetName(), text(block, "name"), text(block, "image"), text(block, "checksum"), storageOf(storage, text(block, "storage"))}
		if text(block, "volume") != "" { // the pool keeps it
			if d.SameName(root) {
				root.Image = ""
			}
			continue
		}
		if d.SameName(root) && d.Image == "" {
			d.Image, d.Checksum = root.Image, cmp.Or(d.Checksum, root.Checksum)
		}
		all = append(all, d)
	}
	if root.Image != "" && !slices.ContainsFunc(all, root.SameName) {
		all = append(all, root)
	}
	return all
}

// DiskMiB returns the size that the task's config declares for a disk, or 0.
func (x *Task) DiskMiB(name string) uint64 {
	for _, v := range values(x.GetConfig(), "disks", "disk") {
		if block := v.GetStructValue(); text(block, "name") == name {
			size := block.GetFields()["size_mib"]
			mib, _ := strconv.ParseUint(size.GetStringValue(), 10, 64) // a canonical config has the JSON form of uint64
			return cmp.Or(mib, uint64(max(size.GetNumberValue(), 0)))
		}
	}
	return 0
}

// Instance returns the name of the instance that the disk belongs to, such as "db.main[0]", or
// "volume/NAME" for a deleted volume.
func (x *RetainedDisk) Instance() string {
	if x.GetVolume() != "" {
		return "volume/" + x.GetVolume()
	}
	if x.GetJob() == "" {
		return "unknown"
	}
	return fmt.Sprintf("%s.%s[%d]", x.GetJob(), x.GetGroup(), x.GetIndex())
}

// BelongsTo reports whether the disk and the allocation belong to the same instance.
func (x *RetainedDisk) BelongsTo(a *Alloc) bool {
	return x.GetNamespace() == a.GetNamespace() && x.GetJob() == a.GetJob() && x.GetGroup() == a.GetGroup() && x.GetIndex() == a.GetIndex()
}

// NewestOrphan returns the newest orphaned disks of a's instance that are not older than a, or
// nil. It skips disks that are outdated because they were copied to another allocation. lineage
// lists allocations that never ran, so a copy to one of those does not make the disks outdated.
func NewestOrphan(disks []*RetainedDisk, a *Alloc, lineage []string) (newest *RetainedDisk) {
	since := a.GetCreateTime().AsTime()
	for _, d := range disks {
		current := d.GetCopiedTo() == "" || slices.Contains(lineage, d.GetCopiedTo())
		if at := d.GetCreateTime().AsTime(); d.GetOrphaned() && current && d.BelongsTo(a) && !at.Before(since) {
			newest, since = d, at
		}
	}
	return newest
}

// VolumeDisk is a disk of a VM that is in a storage pool.
type VolumeDisk struct {
	// Name is the disk's name. Volume is the label of the group's volume block.
	Name, Volume string
	// HasImage reports whether the VM writes an image to the volume if that is blank.
	HasImage bool
}

// VolumeDisks returns the task's disks that are in storage pools.
func (x *Task) VolumeDisks() (all []VolumeDisk) {
	if _, ok := x.traits().(qemuTraits); !ok {
		return nil
	}
	for _, v := range values(x.GetConfig(), "disks", "disk") {
		block := v.GetStructValue()
		if d := (VolumeDisk{Name: text(block, "name"), Volume: text(block, "volume")}); d.Volume != "" {
			d.HasImage = text(block, "image") != "" || d.Name == "root" && text(x.GetConfig(), "image") != ""
			all = append(all, d)
		}
	}
	return all
}

// StateVolumeMiB is the size that a VM's state volume needs.
const StateVolumeMiB = 8

// StateVolume returns the label of the volume block that keeps a VM's UEFI variables and TPM state, or "".
func (x *Task) StateVolume() string {
	if _, ok := x.traits().(qemuTraits); !ok {
		return ""
	}
	return text(x.GetConfig(), "state_volume")
}

// VMVolumes returns VolumeDisks, followed by the state volume as a disk without a name.
func (x *Task) VMVolumes() []VolumeDisk {
	all := x.VolumeDisks()
	if label := x.StateVolume(); label != "" {
		all = append(all, VolumeDisk{Volume: label})
	}
	return all
}

// DefaultHostGrace is a time in which a host can reboot. It is part of the promised Go API.
//
// Deprecated: an instance with persistent disks waits for its node without a limit, unless its group
// sets on_disconnect.lost_after.
const DefaultHostGrace = 10 * time.Minute
