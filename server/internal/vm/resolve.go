package vm

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/identity"
	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/feature"
	"github.com/berthd/berth/server/internal/resourcerules"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Default sizes of a root disk.
const (
	imageRootMiB   = 8 << 10
	blankRootMiB   = 20 << 10
	windowsRootMiB = 64 << 10
)

const (
	windows = "windows"
	// stateDisk names the volume for UEFI variables and TPM state. No disk block can have this name.
	stateDisk = "_state"
	// networksPage documents networks, security groups and floating IPs.
	networksPage = "docs/workloads/tenant-networks.md"
)

// resolver fills in the resolved values of a new or changed spec. Whatever the spec names as before keeps
// its earlier value.
type resolver struct {
	*feature.Write
	definition
	// old is the stored VM, or the seed of a clone or of a restored VM. It is empty for any other new VM.
	old definition
	// restoreSpec is nil in a revert, which adds no disk from a backup.
	restoreSpec func(spec *berthv1.VolumeSpec, target string) (*berthv1.VolumeSpec, error)
}

// resolve resolves the write of a caller.
func (s *service) resolve(ctx context.Context, w *feature.Write) (definition, error) {
	old := load(w.Stored)
	if seed, ok := ctx.Value(seedKey{}).(definition); ok && w.Stored == nil {
		old = seed
	}
	x := newResolver(w, old)
	for _, disk := range x.spec.GetDisks() {
		if old.resolved.Disk(disk.GetName()) == nil {
			if err := authorizeContent(ctx, w.Next.GetNamespace(), disk); err != nil {
				return old, err
			}
		}
	}
	x.restoreSpec = func(spec *berthv1.VolumeSpec, target string) (*berthv1.VolumeSpec, error) {
		return s.RestoreSpec(ctx, w.Next.GetNamespace(), spec, target)
	}
	if w.Stored == nil {
		x.resolved.Id, x.resolved.Creator = cmp.Or(x.resolved.GetId(), uuid.NewString()), identity.FromContext(ctx).Name
	}
	return x.run()
}

func newResolver(w *feature.Write, old definition) resolver {
	return resolver{Write: w, definition: definition{w.Next, resource.VM.Spec(w.Next), proto.CloneOf(old.resolved)}, old: old}
}

func (x resolver) run() (definition, error) {
	for _, step := range []func() error{x.media, x.guest, x.size, x.network, x.disks} {
		if err := step(); err != nil {
			return x.definition, err
		}
	}
	x.Next.Resolved = resource.Encode(x.resolved)
	return x.definition, nil
}

func (x resolver) isNew() bool { return x.old.resolved.GetId() == "" }

func (x resolver) image(field, name string) (*berthv1.Image, error) {
	if image := x.View.ResolveImage(x.r.GetNamespace(), name); image != nil {
		return image, nil
	}
	return nil, problem.New(problem.NotFound, field, "image %.80q not found", name).
		WithRemedy("choose one from %s, or download or import it", problem.Command("berth image list"))
}

// reference returns a resource that the spec names, or nil if it is planned.
func (x resolver) reference(ref *berthv1.ResourceRef) (*berthv1.Resource, error) {
	if x.IsPlanned(ref) {
		return nil, nil
	}
	return x.View.Resource(ref), resourcerules.CheckUsable(x.View, ref)
}

// unpinned returns an image's name without its digest.
func unpinned(ref string) string {
	name, _, _ := strings.Cut(ref, "@sha256:")
	return name
}

// checkISO refuses an image, which may be nil, that a CD-ROM drive cannot hold.
func checkISO(field string, image *berthv1.Image) error {
	if image == nil || image.GetFormat() == "iso" {
		return nil
	}
	return problem.New(problem.Invalid, field, "image %q is not an ISO: its format is %s", image.GetName(), image.GetFormat()).
		WithRemedy("choose one with the format iso from %s", problem.Command("berth image list"))
}

func (x resolver) media() error {
	pin := func(field, name, previous string, ref *string) error {
		if name == "" {
			*ref = ""
		} else if name != previous {
			image, err := x.image(field, name)
			if err = cmp.Or(err, checkISO(field, image)); err != nil {
				return err
			}
			*ref = image.Ref()
		}
		return nil
	}
	if err := pin("iso", x.spec.GetIso(), x.old.spec.GetIso(), &x.resolved.Iso); err != nil {
		return err
	}
	return pin("driver_iso", x.spec.GetDriverIso(), x.old.spec.GetDriverIso(), &x.resolved.DriverIso)
}

// guest sets the values that are fixed when the VM is created.
func (x resolver) guest() error {
	spec, old, root := x.spec, x.old.spec, x.spec.Disk(resource.RootDisk)
	if !x.isNew() {
		if !slices.Equal(spec.GetSshKeys(), old.GetSshKeys()) || spec.GetUser() != old.GetUser() || spec.GetUserData() != old.GetUserData() {
			x.Warn("ssh_keys, user and user_data apply only at a VM's first boot, so the guest does not change")
		}
		return nil
	}
	x.resolved.Installed = spec.GetImage()+root.GetClone()+root.GetRestore()+root.GetVolume() == ""
	if x.resolved.GetInstalled() && spec.GetIso() == "" {
		return problem.New(problem.Invalid, "image", "the VM has nothing to boot from").WithRemedy(`set image or iso, or clone or volume in the disk "root"`)
	}
	if spec.GetImage() != "" || x.resolved.GetInstalled() {
		image, err := x.image("image", cmp.Or(spec.GetImage(), spec.GetIso()))
		if err != nil {
			return err
		}
		if x.resolved.Arch = image.GetArch(); image.GetOs() == windows {
			x.resolved.Os = windows
		}
		if image.GetFirmware() == "uefi" {
			x.resolved.Firmware = "uefi"
		}
		t := image.GetTemplate()
		x.resolved.Firmware, x.resolved.Tpm, x.resolved.Bus = cmp.Or(t.GetFirmware(), x.resolved.GetFirmware()), t.GetTpm(), t.GetBus()
	}
	var keys []string
	for _, name := range spec.GetSshKeys() {
		key, err := x.reference(resource.SSHKey.Ref(x.r.GetNamespace(), name))
		if err != nil {
			return err
		}
		keys = append(keys, literal(strings.TrimSpace(resource.SSHKey.Spec(key).GetPublicKey())))
	}
	init := &berthv1.QemuCloudInit{Hostname: x.r.GetName(), UserData: literal(spec.GetUserData()), SshKeys: keys}
	if spec.GetUser() != "" {
		init.SshKeys, init.Users = nil, []*berthv1.QemuUser{{Name: spec.GetUser(), SshKeys: keys, Sudo: true}}
	}
	if !x.resolved.GetInstalled() || len(keys) > 0 || spec.GetUser()+spec.GetUserData() != "" { // an installer would list the seed as a disk
		x.resolved.CloudInit = init
	}
	return nil
}

// literal escapes text, so that the agent expands no reference in it.
func literal(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// template returns the template that a new VM is created from, or nil.
func (x resolver) template() *berthv1.ImageTemplate {
	if !x.isNew() || x.spec.GetImage() == "" {
		return nil
	}
	return x.View.ResolveImage(x.r.GetNamespace(), x.spec.GetImage()).GetTemplate()
}

func (x resolver) size() error {
	name := cmp.Or(x.spec.GetSize(), "small")
	if x.spec.GetSize() == "" && x.os() == windows {
		name = "medium"
	}
	if t := x.template(); t != nil && x.spec.GetSize() == "" {
		x.resolved.Size = &berthv1.VMSize{Cpus: t.GetCpus(), ReservedCpuMilli: t.GetReservedCpuMilli(), MemoryMib: t.GetMemoryMib()}
	} else if x.isNew() || x.spec.GetSize() != x.old.spec.GetSize() {
		if _, err := x.reference(resource.VMSize.Ref("", name)); err != nil && resource.BuiltinVMSizes[name] == nil {
			return err
		}
		x.resolved.SizeName, x.resolved.Size = name, cmp.Or(sizeNamed(x.View, name), resource.BuiltinVMSizes["tiny"]) // or a stand-in for a planned one
	}
	if x.spec.GetGpuModel() != "" && x.resources().GetGpus() == 0 {
		return problem.New(problem.Invalid, "gpu_model", "gpu_model has no effect without gpus")
	}
	return nil
}

func (x resolver) network() error {
	namespace := x.r.GetNamespace()
	if len(x.spec.GetNetworks()) > 0 {
		x.resolved.DefaultNetwork = ""
	} else if ref := resource.Network.Ref(namespace, resource.DefaultVMNetwork); x.isNew() && (x.View.Resource(ref) != nil || x.IsPlanned(ref)) {
		x.resolved.DefaultNetwork = ref.GetName()
	}
	networks := x.networks()
	switch {
	case !x.spec.GetPublicIp():
		x.resolved.ExternalNetwork = ""
		return nil
	case len(networks) == 0:
		return problem.New(problem.Invalid, "public_ip", "a public IP needs a tenant network, and the VM has none").
			WithRemedy("declare a network with a gateway for berth apply (%s), and connect the VM to it; a new VM joins the network %q", networksPage, resource.DefaultVMNetwork)
	}
	first := x.View.Resource(resource.Network.Ref(namespace, networks[0].GetName()))
	if x.resolved.ExternalNetwork = x.spec.GetExternalNetwork(); x.resolved.GetExternalNetwork() == "" && first != nil {
		x.resolved.ExternalNetwork = resource.ExternalNetworkOf(x.View, first)
	}
	if x.resolved.GetExternalNetwork() == "" && len(x.Planned) == 0 {
		return problem.New(problem.Conflict, "public_ip", "network %q has no gateway", networks[0].GetName()).
			WithRemedy("set the network's gateway to an external network with berth apply (%s)", networksPage)
	}
	wasClosed := x.old.spec.GetPublicIp() && len(cmp.Or(x.old.networks()...).GetSecurityGroups()) == 0
	if len(networks[0].GetSecurityGroups()) == 0 && (x.Stored == nil || !wasClosed) {
		x.Warn("the public address admits no connections without a security group; declare one with an ingress rule (%s), and run: berth vm nic set -n %s %s %s -security-group NAME",
			networksPage, namespace, x.r.GetName(), networks[0].GetName())
	}
	return nil
}

// disks lists the volumes that the VM owns, the root disk's first.
func (x resolver) disks() error {
	x.resolved.Disks = nil
	root := cmp.Or(x.spec.Disk(resource.RootDisk), &berthv1.VMDisk{Name: resource.RootDisk})
	if err := x.disk(root, x.spec.GetImage(), false); err != nil {
		return err
	}
	if err := x.impliedDisks(); err != nil {
		return err
	}
	for _, d := range x.spec.GetDisks() {
		if d != root && x.resolved.Disk(d.GetName()) == nil {
			if err := x.disk(d, "", false); err != nil {
				return err
			}
		}
	}
	volume := cmp.Or(x.resolved.Disk(resource.RootDisk).GetVolume(), volumerules.Find(x.View, x.r.GetNamespace(), root.GetVolume()).GetSpec())
	pool, previous := cmp.Or(volume.GetPool(), volumerules.LocalPool), x.old.resolved.Disk(stateDisk)
	needed := x.tpm() || cmp.Or(x.firmware(), "bios") != "bios" || x.resolved.GetArch() == "arm64"
	state := cmp.Or(proto.CloneOf(previous.GetVolume()), &berthv1.VolumeSpec{Content: volumerules.Disk, SizeMib: berthv1.StateVolumeMiB, Encrypted: volume.GetEncrypted(), Follow: true})
	if volumerules.PoolNamed(x.View, pool).Spec.GetLun() == nil { // it would take a whole LUN
		state.Pool = pool
	}
	if state.GetPool() != "" && (needed || previous != nil) {
		x.resolved.Disks = append(x.resolved.Disks, &berthv1.VMOwnedDisk{Name: stateDisk, Volume: state, RecycledId: previous.GetRecycledId()})
	}
	return x.removedDisks()
}

// impliedDisks adds the other disks of a template, or of the OVA that the image came from. Those without a
// block are encrypted if the root disk is.
func (x resolver) impliedDisks() error {
	var extra []*berthv1.ImageDisk
	if x.isNew() && x.spec.GetImage() != "" {
		extra = x.View.ResolveImage(x.r.GetNamespace(), x.spec.GetImage()).GetExtraDisks()
	}
	for _, d := range x.old.resolved.GetDisks() {
		if d.GetImplied() {
			extra = append(extra, &berthv1.ImageDisk{Name: d.GetName()})
		}
	}
	for _, e := range extra {
		d := cmp.Or(proto.CloneOf(x.spec.Disk(e.GetName())), &berthv1.VMDisk{Name: e.GetName()})
		if d.SizeMib == 0 {
			d.SizeMib = toMiB(e.GetVirtualSize())
		}
		if previous := x.old.resolved.Disk(e.GetName()); previous != nil {
			d.Encrypted = d.GetEncrypted() || previous.GetVolume().GetEncrypted()
		} else if x.spec.Disk(e.GetName()) == nil {
			d.Encrypted = x.spec.Disk(resource.RootDisk).GetEncrypted()
		}
		if err := x.disk(d, e.GetImage(), true); err != nil {
			return err
		}
	}
	return nil
}

func toMiB(bytes uint64) uint64 { return (bytes + 1<<20 - 1) >> 20 }

func (x resolver) disk(d *berthv1.VMDisk, image string, implied bool) (err error) {
	if d.GetVolume() != "" {
		return nil
	}
	var volume *berthv1.VolumeSpec
	previous := x.old.resolved.Disk(d.GetName())
	if previous != nil {
		if image == x.old.spec.GetImage() { // the spec of a copy names the initial content of the original
			image = ""
		}
		volume, err = changedVolume(previous.GetVolume(), d, x.old.spec.Disk(d.GetName()), image)
	} else if kept := x.volume(x.View, d.GetName()); kept != nil { // the controller would take it for the new disk
		x.Warn("the removed disk %s is not in the recycle bin yet, so it returns with its data", d.GetName())
		volume, err = changedVolume(kept.GetSpec(), d, nil, image)
	} else {
		volume, err = x.newVolume(d, image)
	}
	x.resolved.Disks = append(x.resolved.Disks, &berthv1.VMOwnedDisk{Name: d.GetName(), Volume: volume, Implied: implied, RecycledId: previous.GetRecycledId()})
	return aboutDisk(d.GetName(), err)
}

// aboutDisk locates an error, which may be nil, in a disk's block.
func aboutDisk(name string, err error) error {
	p := problem.From(err)
	if err == nil || p.Field == "image" {
		return err
	}
	return problem.New(p.Kind, "disks["+name+"]."+p.Field, "disk %s: %s", name, p.Reason).WithRemedy("%s", p.Remedy)
}

// newVolume returns the settings and the initial content of a new disk.
func (x resolver) newVolume(d *berthv1.VMDisk, imageName string) (*berthv1.VolumeSpec, error) {
	v := &berthv1.VolumeSpec{Pool: d.GetPool(), SizeMib: d.GetSizeMib(), Content: volumerules.Disk, Encrypted: d.GetEncrypted(), Clone: d.GetClone(), Follow: true}
	isRoot := d.GetName() == resource.RootDisk
	switch {
	case v.GetClone() != "":
		_, err := volumerules.InheritFromClone(x.View, x.r.GetNamespace(), v)
		return v, err
	case d.GetRestore() != "":
		v.Restore = d.GetRestore()
		return x.restoreSpec(v, d.GetBackupTarget())
	case imageName != "":
		image, err := x.image("image", imageName)
		if err != nil {
			return nil, err
		}
		if format := image.GetFormat(); format == "iso" || format == "file" {
			return nil, problem.New(problem.Invalid, "image", "image %q is not a disk image", imageName).WithRemedy("to boot an installer, set iso instead")
		}
		least := toMiB(cmp.Or(image.GetVirtualSize(), image.GetSize()))
		if image.GetTemplate() != nil {
			v.SizeMib = cmp.Or(v.GetSizeMib(), least)
		}
		if v.Image, v.SizeMib = image.Ref(), cmp.Or(v.GetSizeMib(), max(least, imageRootMiB)); v.GetSizeMib() < least {
			return nil, problem.New(problem.Invalid, "size", "the image needs %d MiB", least).WithRemedy("omit the size, or raise it")
		}
	case v.GetSizeMib() > 0:
	case isRoot && x.os() == windows:
		v.SizeMib = windowsRootMiB
	case isRoot:
		v.SizeMib = blankRootMiB
	default:
		return nil, problem.New(problem.Invalid, "size", "a new disk needs a size").WithRemedy(`set size, such as "10GiB", or volume`)
	}
	v.Pool = cmp.Or(v.GetPool(), x.resolved.Disk(resource.RootDisk).GetVolume().GetPool(), volumerules.LocalPool)
	return v, nil
}

// changedVolume returns the settings of an existing disk. It refuses whatever would need a new volume. before is
// the disk's previous block, or nil.
func changedVolume(old *berthv1.VolumeSpec, d, before *berthv1.VMDisk, image string) (*berthv1.VolumeSpec, error) {
	switch {
	case image != "" && image != old.GetImage() && image != unpinned(old.GetImage()):
		return nil, problem.New(problem.Invalid, "image", "the image cannot change, because that would replace the root disk").WithRemedy("create another VM, or delete this one first")
	case d.GetClone() != "" && d.GetClone() != old.GetClone() && d.GetClone() != before.GetClone():
		return nil, problem.New(problem.Invalid, "clone", "the initial content cannot change").WithRemedy("add a disk with another name")
	case d.GetRestore() != "" && d.GetRestore() != old.GetRestore() && d.GetRestore() != before.GetRestore():
		return nil, problem.New(problem.Invalid, "restore", "the initial content cannot change").WithRemedy("add a disk with another name")
	case d.GetEncrypted() != old.GetEncrypted() && (d.GetEncrypted() || old.GetClone()+old.GetRestore() == ""): // a copy inherits it
		return nil, problem.New(problem.Invalid, "encrypted", "the encryption cannot change").WithRemedy("add another disk, and copy the data")
	case d.GetSizeMib() != 0 && d.GetSizeMib() < old.GetSizeMib():
		return nil, errShrink(old.GetSizeMib())
	}
	v := proto.CloneOf(old)
	v.Pool, v.SizeMib = cmp.Or(d.GetPool(), v.GetPool()), cmp.Or(d.GetSizeMib(), v.GetSizeMib())
	return v, nil
}

func errShrink(mib uint64) error {
	return problem.New(problem.Invalid, "size", "the disk has %d MiB and cannot shrink", mib).WithRemedy("add a smaller disk, and copy the data")
}

func (x resolver) removedDisks() error {
	for _, d := range x.old.resolved.GetDisks() {
		switch name := d.GetName(); {
		case x.resolved.Disk(name) != nil:
		case x.spec.GetProtected() && x.old.spec.GetProtected():
			return problem.New(problem.Denied, "disks", "vm %q is protected: its disk %s cannot be removed", x.r.GetName(), name).WithRemedy("remove protected = true first")
		default:
			x.Warn("disk %s goes to the recycle bin, as volume %s", name, x.volumeName(name))
		}
	}
	return nil
}
