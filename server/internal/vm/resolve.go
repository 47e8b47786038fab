package vm

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

const (
	windows = "windows"
	// networksPage documents networks, security groups and floating IPs.
	networksPage = "docs/use/tenant-networks.md"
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
	return resolver{Write: w, definition: definition{w.Next, vmkind.VM.Spec(w.Next), proto.CloneOf(old.resolved)}, old: old}
}

func (x resolver) run() (definition, error) {
	for _, step := range []func() error{x.media, x.guest, x.versions, x.cpu, x.balloon, x.size, x.network, x.backup, x.disks} {
		if err := step(); err != nil {
			return x.definition, err
		}
	}
	x.releaseRecovered()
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
	spec, old, root := x.spec, x.old.spec, x.spec.Disk(vmkind.RootDisk)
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
		key, err := x.reference(vmkind.SSHKey.Ref(x.r.GetNamespace(), name))
		if err != nil {
			return err
		}
		keys = append(keys, literal(strings.TrimSpace(vmkind.SSHKey.Spec(key).GetPublicKey())))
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
		if _, err := x.reference(vmkind.VMSize.Ref("", name)); err != nil && vmkind.BuiltinVMSizes[name] == nil {
			return err
		}
		x.resolved.SizeName, x.resolved.Size = name, cmp.Or(sizeNamed(x.View, name), vmkind.BuiltinVMSizes["tiny"]) // or a stand-in for a planned one
	}
	if x.spec.GetGpuModel() != "" && x.resources().GetGpus() == 0 {
		return problem.New(problem.Invalid, "gpu_model", "gpu_model has no effect without gpus")
	}
	x.warnOfLimits()
	return nil
}

// warnOfLimits warns of a new limit below the VM's size. An unchanged one is normal after the VM has grown with a restart.
func (x resolver) warnOfLimits() {
	size := x.resources()
	if limit := x.spec.GetMaxCpus(); limit != x.old.spec.GetMaxCpus() && limit != 0 && limit < size.GetCpus() {
		x.Warn("the maximum of %d vCPUs has no effect: the VM gets %d, and any growth restarts it", limit, size.GetCpus())
	}
	if limit := x.spec.GetMaxMemoryMib(); limit != x.old.spec.GetMaxMemoryMib() && limit != 0 && limit < size.GetMemoryMib() {
		x.Warn("the maximum memory of %d MiB has no effect: the VM gets %d MiB, and any growth restarts it", limit, size.GetMemoryMib())
	}
}

// backup drops the copy of a policy that an earlier release has stored, once the VM has its own or is created again.
func (x resolver) backup() error {
	if x.spec.GetBackup() != nil || x.Stored == nil {
		x.resolved.DefaultBackup = nil
	}
	return nil
}

// defaultNetwork returns the network of a namespace's new VMs that name none, or "".
func defaultNetwork(view *state.View, namespace string) (name string, securityGroups []string) {
	if d := projectpolicy.Of(view, namespace).Template(); d.GetNetwork() != "" {
		return d.GetNetwork(), d.GetSecurityGroups()
	}
	return view.Resource(networkkind.Network.Ref(namespace, vmkind.DefaultVMNetwork)).GetName(), nil
}

// states reports whether the spec has a block for a network.
func (d definition) states(network string) bool {
	return slices.ContainsFunc(d.spec.GetNetworks(), func(n *berthv1.VMNetwork) bool { return n.GetName() == network })
}

// leaveNetworks makes a next spec without interfaces use NAT, where omitting them would keep the VM on the default network.
func (d definition) leaveNetworks(view *state.View, next *berthv1.VM) {
	if name, _ := defaultNetwork(view, d.r.GetNamespace()); len(next.GetNetworks())+len(next.GetNats()) == 0 && d.states(name) {
		next.Nats = []*berthv1.VMNat{{Name: "default"}}
	}
}

func (x resolver) network() error {
	namespace := x.r.GetNamespace()
	if len(x.spec.GetNetworks())+len(x.spec.GetNats()) > 0 {
		x.resolved.DefaultNetwork, x.resolved.DefaultSecurityGroups = "", nil
	} else if name, groups := defaultNetwork(x.View, namespace); x.isNew() || x.old.states(name) {
		if ref := networkkind.Network.Ref(namespace, vmkind.DefaultVMNetwork); name == "" && x.IsPlanned(ref) {
			name = ref.GetName()
		}
		x.resolved.DefaultNetwork, x.resolved.DefaultSecurityGroups = name, groups
	}
	networks := x.networks()
	switch {
	case !x.spec.GetPublicIp():
		x.resolved.ExternalNetwork = ""
		return nil
	case len(networks) == 0:
		return problem.New(problem.Invalid, "public_ip", "a public IP needs a tenant network, and the VM has none").
			WithRemedy("declare a network with a gateway for berth apply (%s), and connect the VM to it; a new VM joins the network %q", networksPage, vmkind.DefaultVMNetwork)
	}
	first := x.View.Resource(networkkind.Network.Ref(namespace, networks[0].GetName()))
	if x.resolved.ExternalNetwork = x.spec.GetExternalNetwork(); x.resolved.GetExternalNetwork() == "" && first != nil {
		x.resolved.ExternalNetwork = traffickind.ExternalNetworkOf(x.View, first)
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
