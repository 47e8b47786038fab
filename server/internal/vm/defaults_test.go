package vm

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/testkit/schematest"
	"github.com/berthd/berth/internal/vm/vmdefault"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// heldValues states, for each field, the value that the VM of restarts has without the field.
var heldValues = map[string]string{
	"boot": `"boot": "disk"`, "size": `"size": "small"`, "cpus": `"cpus": 1`, "memory_mib": `"memory_mib": 1024`,
	"max_cpus": `"max_cpus": 1`, "max_memory_mib": `"max_memory_mib": 1024`,
	"disks.name": `"disks": [{"name": "root"}]`, "disks.bus": `"disks": [{"name": "root", "bus": "virtio"}]`,
	"disks.size_mib": `"disks": [{"name": "root", "size_mib": 8192}]`, "disks.pool": `"disks": [{"name": "root", "pool": "local"}]`,
	"networks.name":      `"networks": [{"name": "default"}]`,
	"networks.addresses": `"networks": [{"name": "default", "addresses": ["10.0.0.5"]}]`,
	"networks.mac":       `"networks": [{"name": "default", "mac": "0a:be:0a:00:00:05"}]`,
	"networks.model":     `"networks": [{"name": "default", "model": "virtio"}]`,
	"os":                 `"os": "linux"`, "firmware": `"firmware": "bios"`, "machine": `"machine": "q35"`,
	"machine_version": `"machine_version": "7.2"`, "hardware_version": `"hardware_version": 1`,
	"balloon":   `"balloon": false`,
	"node_pool": `"node_pool": "default"`, "power": `"power": "running"`, "protected": `"protected": true`,
}

// withoutHeldValue lists the fields whose default is their absence, that the job does not depend on, or whose value
// only the VM's host knows. The reconciler's tests cover the generated uuid and the MAC addresses of nats.
var withoutHeldValue = strings.Fields(`image iso driver_iso gpus gpu_model cpu_model nested tpm uuid ssh_keys user user_data
	public_ip public_address external_network mounts nats constraints tolerations backup networks.security_groups networks.boot_order
	disks.encrypted disks.clone disks.restore disks.backup_target disks.volume disks.read_only disks.boot_order`)

// restarts reports whether a running VM of an earlier release, which has no pinned versions, gets other hardware
// when its spec changes. The reconciler's tests cover the addresses.
func restarts(t *testing.T, from, to string) bool {
	t.Helper()
	store := state.New()
	store.Update(1, time.Time{}, func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: "network", Namespace: "shop", Name: "default"})
	})
	d := definition{&berthv1.Resource{Kind: "vm", Namespace: "shop", Name: "db"}, &berthv1.VM{},
		&berthv1.VMResolved{Id: "0123abcd", DefaultNetwork: "default", Size: vmkind.BuiltinVMSizes["small"]}}
	var jobs []*berthv1.Job
	for _, fields := range []string{from, to} {
		spec := &berthv1.VM{}
		if err := protojson.Unmarshal([]byte("{"+fields+"}"), spec); err != nil {
			t.Fatal(err)
		}
		next := proto.CloneOf(d.r)
		next.Spec = resource.Encode(spec)
		x := newResolver(&feature.Write{View: store.View(), Stored: d.r, Next: next}, d)
		for _, step := range []func() error{x.versions, x.balloon, x.size, x.network} {
			if err := step(); err != nil {
				t.Fatal(fields, err)
			}
		}
		d = x.definition
		jobs = append(jobs, jobspec.Canonicalize(d.job()))
	}
	before, after := jobs[0].GetGroups()[0], jobs[1].GetGroups()[0]
	config := configOf(jobs[0])
	running := vmdefault.Running{Arch: "amd64", Hardware: &berthv1.VMHardware{Version: 1, MachineType: "pc-q35-7.2"}, MemoryMiB: 1024, Networks: []string{"default"}}
	running.Restate(config, configOf(jobs[1]))
	setConfig(jobs[0], config)
	changes, obstacle := jobspec.Live(before.GetTasks()[0], after.GetTasks()[0], false)
	return obstacle != "" || len(changes) > 0 || after.Attachment("default") == nil
}

func TestStatingWhatIsTrueRestartsNothing(t *testing.T) {
	for path := range schematest.EachField[*berthv1.VM]() {
		block, _, _ := strings.Cut(path, ".")
		switch fields, known := heldValues[path]; {
		case !known && !slices.Contains(withoutHeldValue, path) && !slices.Contains(withoutHeldValue, block):
			t.Errorf("add %s to heldValues or withoutHeldValue", path)
		case !known:
		case restarts(t, "", fields):
			t.Errorf("stating %s restarts the VM", fields)
		case restarts(t, fields, ""):
			t.Errorf("removing %s restarts the VM", fields)
		}
	}
	for _, fields := range []string{
		`"firmware": "uefi"`, `"machine": "pc"`, `"hardware_version": 2`, `"max_cpus": 2`, `"max_memory_mib": 2048`, `"os": "windows"`, `"balloon": true`,
		`"networks": [{"name": "default", "model": "e1000"}]`, `"nats": [{"name": "default"}]`,
	} {
		if !restarts(t, "", fields) {
			t.Errorf("%s does not restart the VM", fields)
		}
	}
}

func TestLimitBelowTheSizeWarnsOnce(t *testing.T) {
	spec := &berthv1.VM{Cpus: 4, MaxCpus: 2, MemoryMib: 2048, MaxMemoryMib: 1024}
	for old, want := range map[*berthv1.VM]int{{}: 2, {Cpus: 2, MaxCpus: 2, MaxMemoryMib: 1024}: 0} {
		w := &feature.Write{View: state.New().View(), Next: &berthv1.Resource{Spec: resource.Encode(spec)}}
		if err := newResolver(w, definition{nil, old, &berthv1.VMResolved{}}).size(); err != nil || len(w.Warnings) != want {
			t.Errorf("after %v: got %q, %v, want %d warnings", old, w.Warnings, err, want)
		}
	}
}

func TestRecoveredVMKeepsItsPowerState(t *testing.T) {
	for last, want := range map[string]bool{berthv1.VMStopped: true, berthv1.VMCreating: true, berthv1.VMRunning: false} {
		r := &berthv1.Resource{
			Kind: "vm", Name: "db", Spec: resource.Encode(&berthv1.VM{}), Resolved: resource.Encode(&berthv1.VMResolved{CreatedStopped: last != berthv1.VMStopped}),
			Status: &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.VMStatus{State: last})},
		}
		seed, _, err := creation{name: "db"}.seedOf(state.New().View(), &origin{resource: r, volumes: clonesOf("root"), same: true, recycled: true})
		if err != nil || seed.startsStopped() != want {
			t.Errorf("a VM that was %s: starts stopped: %v, %v", last, seed.startsStopped(), err)
		}
	}
}
