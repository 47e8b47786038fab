package volumes

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestSelectBackup(t *testing.T) {
	all := []*berthv1.VolumeBackup{{Id: "a1", VolumeId: "old"}, {Id: "a2", VolumeId: "old"}, {Id: "b1", VolumeId: "new"}}
	current := &berthv1.Volume{State: &berthv1.VolumeState{Id: "new"}}
	for _, c := range []struct {
		backups  int
		id, want string
	}{
		{2, "", "a2"},
		{3, "a1", "a1"},
		{3, "b", "b1"},
		{3, "a", "matches 2 backups"},
		{3, "c", "has no backup c"},
		{0, "", "has no backup"},
		{3, "", "b1 (the current volume, 1970-01-01 00:00 UTC), a2 (volume old,"},
	} {
		b, err := selectBackup(all[:c.backups], "db", c.id, current)
		if err == nil && b.GetId() != c.want || err != nil && (len(c.want) == 2 || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%q of %d backups: got %v, %v; want %s", c.id, c.backups, b, err, c.want)
		}
	}
	current.Spec, current.State.Instance = &berthv1.VolumeSpec{Restore: "db@a2"}, &berthv1.InstanceVolume{}
	if b, err := selectBackup(all, "db", "", current); b.GetId() != "b1" {
		t.Errorf("after a restore in place: got %v, %v", b, err)
	}
}

func TestWithSettings(t *testing.T) {
	recorded := &berthv1.VolumeSpec{Pool: "fast", SizeMib: 64, Iops: 10, Backup: &berthv1.BackupPolicy{Target: "old", Schedule: "@daily", Keep: 30}}
	got := withSettings(&berthv1.VolumeSpec{Pool: "slow"}, recorded, "offsite", nil)
	if want := (&berthv1.VolumeSpec{Pool: "slow", Iops: 10, Backup: &berthv1.BackupPolicy{Target: "offsite", Schedule: "@daily", Keep: 30}}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := withSettings(&berthv1.VolumeSpec{}, &berthv1.VolumeSpec{}, defaultTarget, nil); got.GetBackup() != nil {
		t.Errorf("a volume without a backup block got %v", got.GetBackup())
	}
	project := &berthv1.BackupPolicy{Target: "main", Schedule: "@daily", Keep: 7}
	for target, want := range map[string]*berthv1.BackupPolicy{"main": nil, "offsite": {Target: "offsite", Schedule: "@daily", Keep: 7}} {
		request := &berthv1.VolumeSpec{Backup: &berthv1.BackupPolicy{Target: target}}
		if got := withSettings(request, &berthv1.VolumeSpec{}, target, project).GetBackup(); !proto.Equal(got, want) {
			t.Errorf("a restore from %s into a project has the block %v, want %v", target, got, want)
		}
	}
}

func TestDiskOfStoppedJobGoesToItsGroupsTarget(t *testing.T) {
	job, store := &berthv1.Job{}, state.New()
	err := protojson.Unmarshal([]byte(`{"namespace": "shop", "name": "db", "stopped": true, "groups": [{"name": "g", "count": 1,
		"backup": {"target": "offsite", "schedule": "@daily"}, "volumes": [{"name": "root", "per_instance": {}}],
		"tasks": [{"driver": "qemu", "config": {"disks": [{"name": "root", "volume": "root"}]}}]}]}`), job)
	if err != nil {
		t.Fatal(err)
	}
	store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutJob(job) })
	disk := &berthv1.Volume{Namespace: "shop", Name: "root-0", Spec: &berthv1.VolumeSpec{Content: "disk"}}
	if got := nextTarget(store.View(), disk); got != "offsite" {
		t.Errorf("got the target %q, want offsite", got)
	}
}

func TestVerifyDue(t *testing.T) {
	created := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	verified := &berthv1.BackupTargetStatus{VerifyTime: timestamppb.New(created.AddDate(0, 0, 10))}
	for _, c := range []struct {
		schedule string
		status   *berthv1.BackupTargetStatus
		want     time.Time
	}{
		{"", nil, created.AddDate(0, 0, 7)},
		{"", verified, created.AddDate(0, 0, 17)},
		{"0 3 * * *", verified, time.Date(2026, 3, 13, 3, 0, 0, 0, time.UTC)},
		{"never", nil, time.Time{}},
	} {
		r := &berthv1.Resource{CreateTime: timestamppb.New(created), Spec: resource.Encode(&berthv1.BackupTarget{Verify: c.schedule})}
		if got := verifyDue(r, c.status); !got.Equal(c.want) {
			t.Errorf("%q after %v: got %v, want %v", c.schedule, c.status, got, c.want)
		}
	}
}

// A repository counts as missing only while its namespace exists, and deleting a damaged one ends its fault.
func TestTargetFault(t *testing.T) {
	type list = []*berthv1.BackupRepository
	first, damaged := &berthv1.BackupRepository{Namespace: "a", Name: "a"}, &berthv1.BackupRepository{Namespace: "a", Name: "a", Damaged: true}
	second := &berthv1.BackupRepository{Namespace: "a", Name: "a.2"}
	for _, c := range []struct {
		known, found list
		want         string
	}{
		{list{first, {Namespace: "deleted", Name: "deleted"}}, list{first}, ""},
		{list{first}, nil, "repository a has disappeared"},
		{list{first}, list{damaged, second}, "repository a is damaged; delete it once its backups are no longer needed"},
		{list{damaged, second}, list{second}, ""},
	} {
		status := &berthv1.BackupTargetStatus{Repositories: mergeRepositories(c.known, c.found, func(namespace string) bool { return namespace == "a" })}
		if got := targetFault(status, nil); got != c.want {
			t.Errorf("%v after %v: got %q, want %q", c.found, c.known, got, c.want)
		}
	}
	unmounted := problem.New(problem.Unavailable, "location", "not mounted")
	if targetFault(nil, unmounted) != "" || targetFault(&berthv1.BackupTargetStatus{Repositories: list{first}}, unmounted) != "not mounted" {
		t.Error("a failed listing must be a fault exactly if the target is in use")
	}
}

// After an upgrade, a namespace owns the unrecorded backups of this cluster's time, and the target must
// still have them.
func TestBackupScope(t *testing.T) {
	declared, store := time.Unix(1000, 0), state.New()
	store.Update(1, declared, func(tx *state.Tx) {
		tx.SetClusterID("c")
		tx.PutNamespace(&berthv1.Namespace{Name: "old", CreateRevision: 7})
		tx.PutNamespace(&berthv1.Namespace{Name: "new", Id: "id"})
		tx.PutResource(&berthv1.Resource{
			Kind: storagekind.BackupTarget.Name, Name: "default", Generation: 1, CreateTime: timestamppb.New(declared), Spec: resource.Encode(storagekind.BackupTarget.Example),
		})
		tx.PutVolume(&berthv1.Volume{Namespace: "old", Name: "db", State: &berthv1.VolumeState{
			Id: "v", LastBackup: &berthv1.VolumeBackup{CreateTime: timestamppb.New(declared.Add(time.Hour))},
		}})
	})
	for namespace, want := range map[string]*berthv1.BackupScope{
		"old":     {Owner: "c/r7", UnrecordedSince: timestamppb.New(declared), VolumeIds: []string{"v"}},
		"new":     {Owner: "c/id"},
		"deleted": {},
	} {
		want.Target, want.KnownNamespaces = "default", []string{"old"}
		if got := BackupScope(store.View(), namespace, "default"); !proto.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", namespace, got, want)
		}
	}
}
