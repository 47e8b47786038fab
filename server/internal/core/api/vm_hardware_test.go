package api

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// newEmulatingCluster returns a cluster whose host has two machine types and two CPU models.
func newEmulatingCluster(t *testing.T) vmCluster {
	c := newVMCluster(t)
	n := proto.CloneOf(c.view().Node("host-1"))
	n.FeatureLevel, n.Attributes = berthv1.FeatureLevel(), map[string]string{"driver.qemu.cpu_models": "EPYC,max"}
	n.Drivers[0].Healthy = true
	n.Drivers[0].VmHost = &berthv1.VMHost{MachineTypes: []string{"pc-q35-7.2", "pc-q35-6.2"}, NewestMachineTypes: []string{"pc-q35-7.2"}}
	c.update(func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNode(n)
	})
	return c
}

func TestVMRefusesUnusableHardware(t *testing.T) {
	c := newEmulatingCluster(t)
	c.create("db", debianVM)
	for fields, want := range map[string]string{
		`"cpu_model": "EPYC-v4,-rdrand"`:  "no host of the node pool has CPU model",
		`"cpu_model": "host"`:             "needs KVM",
		`"cpu_model": "EPYC,+svm"`:        "nested is not set",
		`"cpu_model": "EPYC,pmu=off,vmx"`: "nested is not set",
		`"machine_version": "pc-q35-7.2"`: "is a machine type, not a version",
	} {
		c.edit("db", fields, 400, want)
	}
	c.edit("db", `"cpu_model": "EPYC,-svm,vmx=off"`, 200, "")
	c.edit("db", `"cpu_model": "EPYC,+svm", "nested": true`, 200, "")
	c.edit("db", `"nested": false`, 400, "nested is not set")
}

func TestVMRestoreReturnsToTheSavedHardware(t *testing.T) {
	c := newEmulatingCluster(t)
	job := c.create("db", debianVM+`, "machine_version": "6.2", "cpu_model": "EPYC"`)
	backup := &berthv1.Backup{Job: job, Resource: c.view().Resource(vmkind.VM.Ref("shop", "db"))}
	g := job.GetGroups()[0]
	vm := volumerules.VMOf(c.view(), c.place("db", 0), g, g.GetTasks()[0].GetName())
	restore := func() *volumerules.Reverted {
		after, err := c.leader.api.features.Backup.RestoredSettings(t.Context(), vm, backup)
		noError(t, err)
		return after.Reverted
	}
	if r := restore(); r != nil {
		t.Errorf("the restore of an unchanged VM: %+v", r)
	}
	c.edit("db", `"machine_version": "7.2", "cpu_model": "", "size": "medium", "allow_restart": true`, 200, "")
	if r := restore(); r == nil || r.Spec.GetMachineVersion() != "6.2" || r.Spec.GetCpuModel() != "EPYC" || r.Spec.GetSize() != "medium" {
		t.Errorf("the restore of an upgraded VM: %+v", r)
	}
}
