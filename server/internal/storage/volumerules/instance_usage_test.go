package volumerules

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// disksOf returns the volume of the job db's running instance, and that allocation.
func disksOf(job *berthv1.Job, usedMiB uint64, handle map[string]string) (*berthv1.Volume, *berthv1.Alloc) {
	a := alloc("db", "n1", "")
	a.Namespace, a.Group = "small", job.GetGroups()[0].GetName()
	v := New("small", "db.0", "id", &berthv1.VolumeSpec{Pool: LocalPool}, node("n1"))
	v.State.Directory, v.State.ChargedMib, v.State.Handle = true, usedMiB, handle
	v.State.Instance = &berthv1.InstanceVolume{Job: "db", Group: a.GetGroup(), AllocId: a.GetId()}
	return v, a
}

func TestOwnSnapshotsCountBeforeTheGuestOverwritesThem(t *testing.T) {
	job := vmJob(t, "db", "", "", blank("60MiB"))
	for _, usedMiB := range []uint64{30, 60, 90} {
		v, a := disksOf(job, usedMiB, map[string]string{"snapshots/local": "30"})
		if got := NamespaceMiB(world(job, a, v), "small"); got != 90 {
			t.Errorf("with %d MiB in use, the disk and its snapshot count with %d MiB", usedMiB, got)
		}
		for reserved, refused := range map[uint64]bool{10: false, 11: true} {
			next := proto.CloneOf(v)
			next.State.CopyMib = reserved
			if err := checkInstanceChange(world(job, a, v), v, next); problem.Is(err, problem.Exhausted) != refused {
				t.Errorf("reserving %d MiB: got %v", reserved, err)
			}
			if got := NamespaceMiB(world(job, a, next), "small"); got != 90+reserved {
				t.Errorf("with %d MiB reserved, the namespace uses %d MiB", reserved, got)
			}
		}
	}
}

func TestDisksOnSharedStorageCount(t *testing.T) {
	job := vmJob(t, "db", "", "stateful { sticky_disk = true }", "storage = \"fast\"\n"+blank("60MiB"))
	v, a := disksOf(job, 0, map[string]string{"snapshots/fast": "30", "used/fast": "45"})
	v.State.Instance.Shared = []*berthv1.SharedDirectory{{Storage: "fast", Task: "a"}, {Storage: "fast", Task: "b"}}
	KeepOnlyShared(v)
	want := func(when string, s State, mib uint64) {
		t.Helper()
		if all, fast, local := NamespaceMiB(s, "small"), UsedMiB(s, "small", "fast"), UsedMiB(s, "small", LocalPool); all != mib || fast != mib || local != 0 {
			t.Errorf("%s: got %d MiB, of which %d are on the storage and %d local, want %d", when, all, fast, local, mib)
		}
	}
	want("running", world(job, a, v), 90)
	recycled := proto.CloneOf(v)
	recycled.State.Instance.Released = true
	Recycle(recycled, epoch, epoch)
	want("purged", world(recycled), 45)
	want("with a namesake", world(job, recycled), 105)
	if got := AsRetained(recycled).GetBytes(); got != 45<<20 {
		t.Errorf("the recycle bin shows %d bytes", got)
	}
}

func TestEphemeralVMHasNoSnapshotsUnderAQuota(t *testing.T) {
	for _, c := range []struct {
		namespace, group string
		refused          bool
	}{{"small", "ephemeral = true", true}, {"small", "", false}, {"default", "ephemeral = true", false}} {
		job := vmJob(t, "db", "", c.group, blank("30MiB"))
		job.Namespace = c.namespace
		vm := &VM{Alloc: &berthv1.Alloc{Namespace: c.namespace, Job: "db", Group: job.GetGroups()[0].GetName()}}
		if err := CheckUnmeasuredSnapshot(world(job), vm); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
