package volumes

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// A refusal makes the caller delete the new volume.
func TestRestoreOutlastsAnOutage(t *testing.T) {
	f := newInstances(t, "")
	v := volumerules.New("shop", "big", "id", &berthv1.VolumeSpec{Pool: volumerules.LocalPool, SizeMib: 1, Restore: "db@1"}, f.view().Node("n1"))
	expect := func(what string, err error, ends bool) {
		t.Helper()
		if _ = f.note(v, stepCreate, f.keepRestoring(f.view(), v, err)); (f.CreationError(v) != nil) != ends {
			t.Errorf("%s (%v) ends the restore: %t, want %t", what, err, !ends, ends)
		}
	}
	unreachable := func() error { _, err := nodeFor(f.view(), v); return err }
	unmounted := refused(problem.New(problem.Unavailable, "location", "not mounted"))
	expect("a first attempt without the target", unmounted, true)
	expect("a power cut", errors.New("the connection was lost"), false)
	f.setNode("n1", berthv1.Node_down)
	expect("a node that is down", unreachable(), false)
	f.setNode("n1", berthv1.Node_ready)
	expect("a target that is not back yet", unmounted, false)
	expect("damage", refused(problem.New(problem.Unavailable, "repository", "damaged")), true)
	f.write(func(tx *state.Tx) { tx.DeleteNode("n1") })
	expect("a removed node", unreachable(), true)
}

// instanceOf stores a job with the group "g", and returns a new volume of its instance.
func (f *instances) instanceOf(group string) *berthv1.Volume {
	job := &berthv1.Job{}
	f.must(protojson.Unmarshal([]byte(`{"namespace": "shop", "name": "app", "version": 1, "groups": [{"name": "g", "stateful": {"sticky_disk": true}, `+group+`}]}`), job))
	v := newInstanceVolume("shop", "id", &berthv1.InstanceVolume{Job: "app", Group: "g"}, f.view().Node("n1"))
	volumerules.NameInstanceVolume(f.view(), v)
	f.write(func(tx *state.Tx) { tx.PutJob(job); tx.PutVolume(v) })
	return v
}

func TestStickyDiskUsesItsGroupsTarget(t *testing.T) {
	for _, block := range []string{`"schedule": "@daily"`, `"keep": 2`} {
		f := newInstances(t, "")
		v := f.instanceOf(`"backup": {"target": "offsite", ` + block + `}, "tasks": [{"driver": "exec"}]`)
		if writes, reads := nextTarget(f.view(), v), f.TargetFor("shop", v.GetName(), ""); writes != "offsite" || reads != "offsite" {
			t.Errorf("with %s, backups go to %q and are read from %q", block, writes, reads)
		}
	}
}

func TestBackupDoesNotReplaceTheStateOfAVMWithVolumes(t *testing.T) {
	f := newInstances(t, "")
	v := f.instanceOf(`"tasks": [{"driver": "qemu", "config": {"disks": [{"name": "root", "volume": "root"}]}}]`)
	if _, err := f.UnpackForInstance(t.Context(), v, &berthv1.VolumeSpec{Restore: "app.g.0@1"}, nil, true); err == nil || !strings.Contains(err.Error(), "backup of the VM") {
		t.Errorf("got %v", err)
	}
}
