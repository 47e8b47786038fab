package vmimport

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/vm/vmdef"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	maxName         = 40
	rehearsalSuffix = "-rehearsal"
	// maxBootOrder is the limit of the kind vm.
	maxBootOrder = 64
)

// Settings are the user's choices.
type Settings struct {
	Mapping
	// Name replaces the name that derives from the source's.
	Name string
	// Pool holds the disks whose datastore is not mapped.
	Pool                                            string
	Encrypted, Stopped, Rehearse, Shutdown, VirtV2V bool
}

// Plan describes the import of one VM.
type Plan struct {
	Source *Source
	// Request has a disk for each of the source's, in the same order.
	Request *berthv1.ImportVMRequest
	// NICs has an entry for each of the source's, in the same order.
	NICs []*NIC
	// AddressFlags are the flags that specify the addresses that the plan takes from the source.
	AddressFlags []string
	// Differences lists how the VM will differ from its source, and Problems why it cannot be imported.
	Differences []string
	Problems    []error

	settings *Settings
}

// NewPlan plans an import. It only decides, and has no effects.
func NewPlan(s *Source, settings *Settings, cluster *Cluster) *Plan {
	vm := s.VM
	spec := &berthv1.VM{Cpus: vm.CPUs, MemoryMib: vm.MemoryMiB, Firmware: vm.Firmware, Tpm: vm.TPM, Uuid: vm.UUID}
	p := &Plan{Source: s, settings: settings, Request: &berthv1.ImportVMRequest{
		Name: cmp.Or(settings.Name, nameFor(vm.Name, settings.Rehearse)), Spec: spec, Arch: vm.Arch, Stopped: settings.Stopped, Rehearsal: settings.Rehearse,
	}}
	for _, text := range vm.Obstacles {
		p.refuse(invalid("%s", text))
	}
	p.Problems = append(p.Problems, s.Problems...)
	if vm.Windows {
		spec.Os = "windows"
	}
	p.planMachine()
	p.planDisks()
	p.planNICs(cluster)
	p.Differences = append(p.Differences, vm.Notes...)
	if s.Running && !settings.Shutdown {
		p.refuse(invalid("the source VM is running").WithRemedy("shut it down, or add -shutdown"))
	} else if s.Running {
		p.note("The source VM is shut down after all checks have passed, and stays off.")
		if len(p.AddressFlags) > 0 {
			p.note("Only the running guest reports its addresses. To repeat the import after the shutdown, add %s.", strings.Join(p.AddressFlags, " "))
		}
	}
	if settings.VirtV2V {
		_, err := findVirtV2V()
		p.refuse(err)
		p.note("virt-v2v changes the copy: it installs virtio drivers, and removes VMware Tools.")
	}
	if p.refuse(vmkind.VM.ValidateName(p.Request.GetName())); len(p.Problems) == 0 {
		_, err := vmkind.VM.Check(spec)
		p.refuse(err)
	}
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(p.Request) // an invalid request fails when it is sent
	content, rest := sha256.Sum256(fmt.Appendf(nil, "%q %q %t", s.Location, s.version, settings.Rehearse)), sha256.Sum256(fmt.Append(encoded, settings.VirtV2V))
	p.Request.Origin = &berthv1.VMOrigin{Format: s.Format, Location: lastBytes(s.Location, 512), Fingerprint: fmt.Sprintf("%x-%x", content[:16], rest[:16])}
	return p
}

// sameContent reports whether two imports have read the same disks, and are both rehearsals or both not.
func sameContent(a, b *berthv1.VMOrigin) bool {
	content := func(o *berthv1.VMOrigin) string { before, _, _ := strings.Cut(o.GetFingerprint(), "-"); return before }
	return content(a) == content(b)
}

func lastBytes(s string, n int) string { return strings.ToValidUTF8(s[max(0, len(s)-n):], "") }

func (p *Plan) refuse(err error) {
	if err != nil {
		p.Problems = append(p.Problems, err)
	}
}

func (p *Plan) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(p.Differences, text) {
		p.Differences = append(p.Differences, text)
	}
}

// slug turns a name into one of lower-case letters, digits and hyphens.
func slug(name string) string {
	plain := strings.Map(func(r rune) rune {
		if unicode.Is(unicode.Mn, r) {
			return -1
		}
		return r
	}, norm.NFD.String(strings.ReplaceAll(strings.ToLower(name), "ß", "ss")))
	return strings.Join(strings.FieldsFunc(plain, func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }), "-")
}

func nameFor(source string, rehearsal bool) string {
	name, suffix := slug(source), ""
	if name == "" {
		name = fmt.Sprintf("vm-%.4x", sha256.Sum256([]byte(source)))
	}
	if rehearsal {
		suffix = rehearsalSuffix
	}
	return strings.TrimRight(name[:min(len(name), maxName-len(suffix))], "-") + suffix
}

func (p *Plan) planMachine() {
	vm, spec := p.Source.VM, p.Request.GetSpec()
	switch {
	case vm.I440FX && vm.Windows && vm.Firmware != vmdef.SecureBoot: // another chipset can cost Windows its activation
		spec.Machine = "pc"
	case vm.I440FX:
		p.note("The chipset changes from i440FX to Q35.")
	}
	if vm.UUID == "" {
		p.note("The source records no UUID, so the guest gets a new one.")
	}
	if vm.Firmware != vmdef.BIOS {
		p.note(`The UEFI variables are not imported, so boot entries and custom Secure Boot keys are lost. The guest needs a boot loader in \EFI\BOOT.`)
	}
	if vm.TPM {
		p.note("The TPM is new and empty. BitLocker, and LUKS with a key in the TPM, ask for the recovery key: save it, or suspend the protection first.")
	}
	if vm.Windows {
		p.note("Windows detects new hardware. It may restart several times, ask for activation, and leave its other disks offline.")
	}
	p.note("The CPU model, the number of sockets, the display adapter and the serial numbers of the VM and its disks change. Names in /dev/disk/by-id and by-path change with them.")
}

// usesVirtio reports whether virt-v2v lets the guest boot from virtio. Windows installs the drivers only after its first boot.
func (p *Plan) usesVirtio() bool { return p.settings.VirtV2V && !p.Source.VM.Windows }

func (p *Plan) planDisks() {
	vm, spec := p.Source.VM, p.Request.GetSpec()
	controllers := map[string]bool{}
	for i, d := range vm.Disks {
		// Guests have a driver for SATA. The firmware or the guest lacks one for each of QEMU's other SCSI controllers.
		bus := cmp.Or(map[string]string{"virtio": "virtio", "virtio-scsi": "scsi", "nvme": "nvme"}[d.Controller], "sata")
		if p.usesVirtio() {
			bus = "virtio"
		} else if bus == "sata" && d.Controller != "sata" && vm.Windows {
			p.note("Disks on %.40s move to SATA. If Windows has disabled its AHCI driver, boot it once in safe mode.", d.Controller)
		} else if bus == "sata" && d.Controller != "sata" {
			p.note("Disks on %.40s move to SATA. The guest's initramfs needs the driver ahci.", d.Controller)
		}
		disk := &berthv1.VMDisk{
			Name: fmt.Sprintf("disk%d", i+1), SizeMib: bytesize.CeilMiB(d.Bytes), Bus: bus, BootOrder: min(d.Boot, maxBootOrder), Encrypted: p.settings.Encrypted,
			Pool: cmp.Or(lookUp(p.settings.Datastores, d.Datastore), p.settings.Pool),
		}
		if spec.Disks, controllers[d.Controller] = append(spec.Disks, disk), true; i == 0 {
			disk.Name = vmkind.RootDisk
		}
		if d.Layered {
			p.note("Disk %.80s is merged with its snapshots or base image. Only its current state is imported.", d.Label)
		}
		if d.Bytes%(1<<20) != 0 {
			p.note("Disk %.80s grows to a whole number of MiB.", d.Label)
		}
		if d.Bytes == 0 && len(p.Problems) == 0 {
			p.refuse(invalid("the size of disk %.80s is unknown", d.Label).WithRemedy("specify it in the definition, as with ovf:capacity"))
		}
	}
	if len(controllers) > 1 && !slices.ContainsFunc(vm.Disks, func(d *vmdef.Disk) bool { return d.Boot > 0 }) {
		p.note("The source records no boot order, so the VM boots from %.80s. If that is wrong, set boot_order in the VM's declaration.", vm.Disks[0].Label)
	}
}
