package metal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// specField is a field of a machine's spec. Its name is a column of `machine import` and, with
// hyphens for underscores, a flag.
type specField struct {
	name, usage string
	set         func(*berthv1.MachineSpec, string) error
}

func textField(name, usage string, field func(*berthv1.MachineSpec) *string) specField {
	return specField{name, usage, func(s *berthv1.MachineSpec, value string) error { *field(s) = value; return nil }}
}

var machineFields = []specField{
	textField("bmc", "`address` of the BMC: ipmi://HOST[:PORT] or redfish://HOST[:PORT][/PATH]", func(s *berthv1.MachineSpec) *string { return &s.Bmc }),
	textField("username", "`user` name for logging in to the BMC", func(s *berthv1.MachineSpec) *string { return &s.Username }),
	textField("boot_mac", "MAC `address` of the interface that netboots", func(s *berthv1.MachineSpec) *string { return &s.BootMac }),
	textField("firmware", "boot `mode`: bios or uefi (default: the current one; over IPMI, uefi if that is unknown)", func(s *berthv1.MachineSpec) *string { return &s.Firmware }),
	textField("arch", "`architecture`: amd64 or arm64 (default: detected)", func(s *berthv1.MachineSpec) *string { return &s.Arch }),
	textField("zone", "`zone` of the conductors that can reach the machine", func(s *berthv1.MachineSpec) *string { return &s.Zone }),
	textField("pool", "node `pool`", func(s *berthv1.MachineSpec) *string { return &s.Pool }),
	textField("rack", "`rack` name, available to constraints as node.rack", func(s *berthv1.MachineSpec) *string { return &s.Rack }),
	textField("class", "hardware `class` (default: derived from the inventory)", func(s *berthv1.MachineSpec) *string { return &s.Class }),
	textField("clean_method", "default cleaning `method`: metadata, discard or secure-erase (default)", func(s *berthv1.MachineSpec) *string { return &s.CleanMethod }),
	textField("host_node", "`name` of the node whose agent runs on the machine; used for fencing", func(s *berthv1.MachineSpec) *string { return &s.HostNode }),
	{"conductors", "allow only these conductor `nodes`, separated by commas, to manage the machine", func(s *berthv1.MachineSpec, value string) error {
		s.Conductors = strings.Fields(strings.ReplaceAll(value, ",", " "))
		return nil
	}},
	{"meta", "metadata as `KEY=VALUE`, separated by commas; an empty value removes the key", setMachineMeta},
	{"cipher_suite", "IPMI cipher `suite` (default: negotiated)", func(s *berthv1.MachineSpec, value string) error {
		n, err := strconv.ParseUint(value, 10, 8)
		s.CipherSuite = uint32(n)
		return errors.Unwrap(err)
	}},
	{"insecure_tls", "do not verify the BMC's TLS certificate", func(s *berthv1.MachineSpec, value string) (err error) {
		s.InsecureTls, err = strconv.ParseBool(value)
		return errors.Unwrap(err)
	}},
	{"tls_fingerprint", "accept only the BMC certificate with this SHA-256 `fingerprint`", func(s *berthv1.MachineSpec, value string) (err error) {
		if s.TlsFingerprint = ""; value != "" {
			s.InsecureTls = false
			s.TlsFingerprint, err = berthv1.ParseFingerprint(value)
		}
		return err
	}},
	{"trust_on_first_use", "pin the first certificate that the BMC presents", func(s *berthv1.MachineSpec, value string) (err error) {
		s.TrustOnFirstUse, err = strconv.ParseBool(value)
		s.InsecureTls = s.GetInsecureTls() && !s.GetTrustOnFirstUse()
		return errors.Unwrap(err)
	}},
	textField("boot_method", "`method` of booting the ramdisk: pxe (default) or virtual-media", func(s *berthv1.MachineSpec) *string { return &s.BootMethod }),
	textField("boot_address", "static IPv4 `address` for virtual media, such as 10.0.0.14/24 (default: DHCP)", func(s *berthv1.MachineSpec) *string { return &s.BootAddress }),
	textField("boot_gateway", "`address` of the default gateway for -boot-address", func(s *berthv1.MachineSpec) *string { return &s.BootGateway }),
	textField("physical_network", "`name` of the physical network of the boot interface, for jobs with an attach block", func(s *berthv1.MachineSpec) *string { return &s.PhysicalNetwork }),
	{"provisioning_vlan", "`VLAN` on which the machine reaches its conductor (default: untagged)", func(s *berthv1.MachineSpec, value string) error {
		n, err := strconv.ParseUint(value, 10, 16)
		s.ProvisioningVlan = uint32(n)
		return errors.Unwrap(err)
	}},
	textField("switch", "`name` of the boot interface's switch, for the conductor's switch hook", func(s *berthv1.MachineSpec) *string { return &s.Switch }),
	textField("switch_port", "`name` of the boot interface's port on that switch", func(s *berthv1.MachineSpec) *string { return &s.SwitchPort }),
}

// register defines the field's flag, which passes each value to use and validates it.
func (f specField) register(cmd *cobra.Command, use func(value string)) {
	define := cmd.Flags().Func
	if f.name == "insecure_tls" || f.name == "trust_on_first_use" {
		define = cmd.Flags().BoolFunc
	}
	define(strings.ReplaceAll(f.name, "_", "-"), f.usage, func(value string) error {
		use(value)
		return f.set(&berthv1.MachineSpec{}, value)
	})
}

func setMachineMeta(s *berthv1.MachineSpec, list string) error {
	for entry := range strings.SplitSeq(list, ",") {
		key, value, ok := strings.Cut(strings.TrimSpace(entry), "=")
		if !ok {
			return errors.New("expected KEY=VALUE")
		}
		if s.Meta == nil {
			s.Meta = map[string]string{}
		}
		if s.Meta[key] = value; value == "" {
			delete(s.Meta, key)
		}
	}
	return nil
}

// enrollFlags are the flags of `machine enroll` and `machine import`.
type enrollFlags struct {
	machineFlags
	edits                [][2]string // field and value, in order
	passwordFile         string
	clean, adopt, update bool
}

func (f *enrollFlags) register(a *app, cmd *cobra.Command) {
	for _, field := range machineFields {
		field.register(cmd, func(value string) { f.edits = append(f.edits, [2]string{field.name, value}) })
	}
	cmd.Flags().StringVar(&f.passwordFile, "password-file", "", "read the BMC password from `file`, or from standard input with -")
	cmd.Flags().BoolVar(&f.clean, "clean", false, "erase all disks after the inspection")
	cmd.Flags().BoolVar(&f.adopt, "adopt", false, "keep the running operating system, and do not reboot or inspect the machine")
	cmd.Flags().BoolVar(&f.update, "update", false, "change the given settings of a machine that is already enrolled")
	f.machineFlags.register(a, cmd, true)
}

// request returns the enrollment request for a machine. row overrides the flags, which override
// the stored spec.
func (f *enrollFlags) request(name string, stored *berthv1.Machine, row map[string]string) (*berthv1.EnrollMachineRequest, error) {
	q := &berthv1.EnrollMachineRequest{Name: name, Spec: proto.CloneOf(cmp.Or(stored.GetSpec(), &berthv1.MachineSpec{})), Update: stored != nil}
	switch {
	case f.clean && f.adopt, f.update && (f.clean || f.adopt):
		return nil, problem.New(problem.Invalid, "", "-clean, -adopt and -update cannot be combined")
	case f.clean:
		q.Mode = "clean"
	case f.adopt:
		q.Mode = "adopt"
	}
	for _, field := range machineFields {
		for _, edit := range f.edits {
			if edit[0] == field.name {
				_ = field.set(q.Spec, edit[1]) // checked when the flag was parsed
			}
		}
		if value := row[field.name]; value != "" {
			if err := field.set(q.Spec, value); err != nil {
				return nil, problem.New(problem.Invalid, field.name, "invalid value %q: %w", value, err)
			}
		}
	}
	return q, nil
}

// noteDefaultFirmware tells the operator if a new machine will netboot in a mode that was not asked for.
func (a *app) noteDefaultFirmware(requests ...*berthv1.EnrollMachineRequest) {
	if slices.ContainsFunc(requests, func(q *berthv1.EnrollMachineRequest) bool {
		return strings.HasPrefix(q.GetSpec().GetBmc(), "ipmi:") && q.GetSpec().GetFirmware() == "" && !q.GetUpdate() && q.GetMode() != "adopt"
	}) {
		a.Note("IPMI must name a firmware mode, so the inspection requests UEFI unless the BMC reports BIOS. Use -firmware bios for a BIOS machine.")
	}
}

// bmcPassword reads -password-file. If file is empty and prompt is set, it asks on the terminal.
func (a *app) bmcPassword(file string, prompt bool) (string, error) {
	switch tty, isFile := a.In.(*os.File); {
	case file == "" && prompt && isFile && a.Term.In:
		fmt.Fprint(a.Err, "BMC password: ")
		password, err := term.ReadPassword(int(tty.Fd()))
		fmt.Fprintln(a.Err)
		return string(password), err
	case file == "":
		return "", nil
	}
	data, err := a.ReadInput(file, 1024)
	if err != nil {
		return "", problem.New(problem.Invalid, "-password-file", "cannot read %s: %w", file, ui.PathCause(err))
	}
	return strings.TrimRight(string(data), "\r\n"), nil
}

func (a *app) machineEnroll() *cobra.Command {
	var f enrollFlags
	cmd := a.machineLeaf("enroll NAME", "Add a machine to the cluster and inspect its hardware",
		"Enrolling reboots the machine into the inspection ramdisk, unless -adopt is set. Disks are erased only with -clean. "+
			"Otherwise, a machine with data on its disks is not available to jobs until you run `berth machine clean`.",
		func(ctx context.Context, c *client.Client, args []string) (err error) {
			var stored *berthv1.Machine
			if f.update {
				if stored, err = c.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: args[0]}); err != nil {
					return err
				}
			}
			q, err := f.request(cmp.Or(stored.GetName(), args[0]), stored, nil)
			if err != nil {
				return err
			}
			if q.Password, err = a.bmcPassword(f.passwordFile, !f.update); err != nil {
				return err
			}
			if err := a.ConfirmIf(f.clean, "Erase all disks of machine %s?", q.GetName()); err != nil {
				return err
			}
			m, err := c.Machines.EnrollMachine(ctx, q)
			if err != nil {
				return err
			}
			a.noteDefaultFirmware(q)
			f.detach = f.detach || f.update
			return a.finishMachines(ctx, c, &f.machineFlags, m)
		})
	cmd.Example = "  berth machine enroll m14 -bmc ipmi://10.0.9.14 -username admin -password-file bmc.txt -boot-mac 3c:ec:ef:01:02:03\n" +
		"  berth machine enroll m15 -bmc redfish://10.0.9.15 -trust-on-first-use -username admin -boot-mac 3c:ec:ef:01:02:04 -boot-method virtual-media -boot-address 10.0.0.15/24\n" +
		"  berth machine enroll m14 -update -password-file new.txt"
	f.register(a, cmd)
	return cmd
}
