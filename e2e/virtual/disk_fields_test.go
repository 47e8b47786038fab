package virtual

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// fieldRule says what setting one field of a VM's config does to the VM's disks.
type fieldRule struct {
	value any
	// with holds other fields that the field needs, by path.
	with settings
	// replaces names the disk that is recycled and created again, unless it is sticky.
	replaces string
	// abandons names the disk that the VM stops using. The change is only planned, not run.
	abandons string
	// harmless explains why a field that this cluster cannot use does not affect disks.
	harmless string
}

// settings maps paths such as "cpu.max" to values. A path into a list selects its only block.
type settings map[string]any

var (
	digest  = "sha256:" + strings.Repeat("1", 64)
	kernel  = settings{"kernel": "/images/kernel"}
	bridged = settings{"nics.mode": "bridge", "nics.bridge": "br0"}
	medium  = settings{"cdroms.image": "/images/iso"}
	hasData = settings{"disks.image": "/images/data"}
)

// fieldRules has a rule for every field of QemuConfig. The default is that all disks are kept.
var fieldRules = map[string]fieldRule{
	"image":   {value: "/images/other", replaces: "root"},
	"storage": {value: "fast", abandons: "root"},

	"state_volume": {harmless: "needs a storage pool, and holds only UEFI variables and TPM state"},

	"checksum": {value: digest}, "image_format": {value: "raw"}, "signature": {value: "/images/sig"},
	"arch": {value: "amd64"}, "accel": {value: "tcg"}, "machine": {value: "pc"}, "firmware": {value: "uefi"}, "tpm": {value: true},
	"kernel": {value: "/images/kernel"}, "initrd": {value: "/images/initrd", with: kernel}, "cmdline": {value: "quiet", with: kernel},
	"boot": {value: []any{"cdrom", "disk"}}, "io_threads": {value: 1}, "emulator_cores": {value: "granted"}, "os": {value: "windows"},
	"ready": {value: "guest-agent"}, "guest_agent": {value: false}, "rng": {value: false}, "balloon": {value: true},
	"display": {value: "std"}, "watchdog": {value: "reset"}, "on_panic": {value: "pause"}, "uuid": {value: "564d1c2a-7b3e-4f60-9a81-0c5d2e7f4b19"},
	"machine_version": {value: "7.2"}, "hardware_version": {value: 2}, "cpu.nested": {value: true},

	"disks.name":         {value: "renamed", abandons: "data"},
	"disks.storage":      {value: "fast", abandons: "data"},
	"disks.volume":       {value: "pgdata", with: settings{"disks.size_mib": 0}, abandons: "data"},
	"disks.image":        {value: "/images/data", replaces: "data"},
	"disks.checksum":     {value: digest, with: hasData, replaces: "data"},
	"disks.signature":    {value: "/images/sig", with: hasData, replaces: "data"},
	"disks.image_format": {value: "raw", with: hasData, replaces: "data"},

	"disks.size_mib": {value: 32}, "disks.bus": {value: "scsi"}, "disks.format": {value: "raw"}, "disks.clone": {value: "full"},
	"disks.cluster_kib": {value: 128}, "disks.preallocation": {value: "metadata"}, "disks.boot_order": {value: 1},
	"disks.read_only": {value: true}, "disks.cache": {value: "writeback"}, "disks.discard": {value: false},
	"disks.iops": {value: 100}, "disks.bandwidth_mib": {value: 100},

	"cdroms.name": {value: "installer"}, "cdroms.image": {value: "/images/iso"}, "cdroms.checksum": {value: digest, with: medium},
	"cdroms.signature": {value: "/images/sig", with: medium}, "cdroms.boot_order": {value: 1}, "cdroms.bus": {value: "scsi"},

	"nics.name": {value: "lan"}, "nics.mode": {value: "bridge", with: bridged}, "nics.bridge": {value: "br1", with: bridged},
	"nics.mac": {value: "52:54:00:00:00:01"}, "nics.model": {value: "e1000"}, "nics.queues": {value: 2, with: bridged},
	"nics.rate_mbit": {value: 10, with: bridged}, "nics.boot_order": {value: 1}, "nics.link": {value: false},
	"nics.network": {harmless: "needs OVN, and only selects a NIC's backend, as nics.bridge does"},

	"cpu.model": {value: "max"}, "cpu.count": {value: 1}, "cpu.max": {value: 2}, "cpu.sockets": {value: 1}, "cpu.threads": {value: 1},
	"memory.max_mib": {value: 512}, "memory.shared": {value: true}, "memory.numa": {value: false},
	"migration.bandwidth_mib": {value: 10}, "migration.max_downtime": {value: "1s"}, "migration.post_copy": {value: "60s"},

	"cloud_init.datasource": {value: "config-drive"}, "cloud_init.hostname": {value: "vm"}, "cloud_init.user_data": {value: "#cloud-config"},
	"cloud_init.user_data_file": {value: "local/data"}, "cloud_init.network_config": {value: "version: 2"},
	"cloud_init.vendor_data": {value: "#cloud-config"}, "cloud_init.ssh_keys": {value: []any{"ssh-ed25519 AAAA"}}, "cloud_init.timeout": {value: "60s"},
	"cloud_init.users.name": {value: "admin"}, "cloud_init.users.ssh_keys": {value: []any{"ssh-ed25519 AAAA"}},
	"cloud_init.users.groups": {value: []any{"adm"}}, "cloud_init.users.sudo": {value: true},
	"cloud_init.users.password_hash": {value: "$6$salt$hash"}, "cloud_init.users.shell": {value: "/bin/sh"},
}

var vmSchema = (&berthv1.QemuConfig{}).ProtoReflect().Descriptor()

// fieldPaths returns the paths of all fields in a config block and the blocks that it contains.
func fieldPaths(block protoreflect.MessageDescriptor, prefix string) (paths []string) {
	for i := range block.Fields().Len() {
		f := block.Fields().Get(i)
		if path := prefix + string(f.Name()); f.Message() != nil && f.Message().ParentFile().Package() == vmSchema.ParentFile().Package() {
			paths = append(paths, fieldPaths(f.Message(), path+".")...)
		} else {
			paths = append(paths, path)
		}
	}
	return paths
}

// setField sets a path in a config, and creates the blocks that lead to it.
func setField(config map[string]any, schema protoreflect.MessageDescriptor, path string, value any) {
	name, rest, nested := strings.Cut(path, ".")
	if !nested {
		config[name] = value
		return
	}
	f := schema.Fields().ByName(protoreflect.Name(name))
	switch {
	case config[name] != nil:
	case f.IsList():
		config[name] = []any{map[string]any{"name": "only"}}
	default:
		config[name] = map[string]any{}
	}
	block := config[name]
	if list, ok := block.([]any); ok {
		block = list[0]
	}
	setField(block.(map[string]any), f.Message(), rest, value)
}

// fieldOperations returns one operation for each field in the schema.
func fieldOperations(t *testing.T) (all []diskOperation) {
	paths := fieldPaths(vmSchema, "")
	for _, path := range paths {
		rule, ok := fieldRules[path]
		if !ok {
			t.Errorf("fieldRules does not say what config.%s does to a VM's disks", path)
		}
		if rule.harmless == "" {
			all = append(all, diskOperation{"config." + path, ofVM(func(v *markedVM) { v.change(path, rule) })})
		}
	}
	for path := range fieldRules {
		if !slices.Contains(paths, path) {
			t.Errorf("fieldRules has the unknown field %s", path)
		}
	}
	return all
}

// change sets a field, checks its rule, and unsets the field again.
func (v *markedVM) change(path string, rule fieldRule) {
	if strings.HasSuffix(path, "storage") && !v.sticky {
		return // shared storage needs sticky disks
	}
	changed := settings{}
	maps.Copy(changed, rule.with)
	changed[path] = rule.value
	lost := rule.abandons
	if !v.sticky && rule.replaces != "" {
		lost = rule.replaces
	}
	v.wantAnnounced(lost, func() { v.settings = changed })
	if rule.abandons == "" {
		if lost == "" {
			v.run()
		} else {
			v.replace()
		}
		want := map[string]string{"root": v.marker, "data": v.marker, lost: ""}
		v.want(want["root"], want["data"])
	}
	if rule.abandons == "" && lost == "data" { // removing an image again does not bring back the earlier disk
		v.restore(v.awaitReplaced(lost))
	}
	v.settings = nil
	v.confirm()
}

// wantAnnounced applies edit to the job's description. It checks that the new version names the
// disk that it loses, if any, and that a protected job refuses exactly such a version.
func (v *markedVM) wantAnnounced(lost string, edit func()) {
	v.t.Helper()
	plan := func() (*berthv1.PlanJobResponse, error) {
		return berthv1.NewJobServiceClient(v.conn()).PlanJob(v.t.Context(), &berthv1.PlanJobRequest{Job: v.job()})
	}
	v.protected = true
	v.register(v.job())
	edit()
	if _, err := plan(); lost == "" {
		v.must(nil, err)
	} else {
		v.wantRefused(nil, err)
	}
	v.protected = false
	r, err := plan()
	v.must(r, err)
	if replaces := lost != "" && !v.job().GetGroups()[0].GetEphemeral(); replaces != (len(r.GetReplacedDisks()) > 0) {
		v.t.Errorf("the plan replaces %q, and the lost disk is %q", r.GetReplacedDisks(), lost)
	}
	if lost != "" && !slices.ContainsFunc(r.GetWarnings(), func(w string) bool { return strings.Contains(w, lost) }) {
		v.t.Errorf("the warnings do not name disk %s: %q", lost, r.GetWarnings())
	}
}

func (v *markedVM) wantRefused(_ any, err error) {
	v.t.Helper()
	if !problem.Is(err, problem.Denied) || !strings.Contains(err.Error(), "protected") {
		v.t.Errorf("got %v, want a refusal because the job is protected", err)
	}
}
