package backup

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestSources(t *testing.T) {
	b := &berthv1.Backup{
		Disks:  []*berthv1.BackupDisk{{Name: "root", Restore: "r@1"}, {Name: "data", Restore: "d@2"}},
		Extras: []*berthv1.BackupDisk{{Kind: "firmware", Restore: "s@3"}, {Kind: "state"}, {Name: "root@old", Kind: "snapshot"}},
	}
	got, err := sources(b, &berthv1.RestoreBackupVolumesRequest{Volumes: map[string]string{"data": "x"}, StateVolume: "y"})
	if err != nil || !maps.Equal(got, map[string]string{"x": "d@2", "y": "s@3"}) {
		t.Errorf("sources = %v, %v", got, err)
	}
	for _, c := range []struct {
		backup  *berthv1.Backup
		volumes map[string]string
		want    problem.Kind
	}{
		{b, nil, problem.Invalid},
		{b, map[string]string{"": "x"}, problem.Invalid},
		{b, map[string]string{"root": "x", "data": "x"}, problem.Invalid},
		{b, map[string]string{"root": "../x"}, problem.Invalid},
		{b, map[string]string{"root@old": "x"}, problem.NotFound},
		{&berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root"}}}, map[string]string{"root": "x"}, problem.Unsupported},
	} {
		if _, err := sources(c.backup, &berthv1.RestoreBackupVolumesRequest{Volumes: c.volumes}); !problem.Is(err, c.want) {
			t.Errorf("sources(%v): %v, want %s", c.volumes, err, c.want)
		}
	}
}

func TestOmittedDisks(t *testing.T) {
	b := &berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root", Settings: &berthv1.VolumeSpec{}}, {Name: "own"}}}
	if got := omittedDisks(b, []*berthv1.BackupDisk{{Name: "root"}, {Name: "data"}, {}}); !slices.Equal(got, []string{"data"}) {
		t.Errorf("omitted disks = %q", got)
	}
}

func TestLatestBackups(t *testing.T) {
	const vm = "shop/db.vm[0]/vm"
	var l latestBackups
	wanted, taken := make(chan string, 2), time.Now().Add(-time.Hour)
	l.reset(wanted)
	if first, again := l.get(vm, taken), l.get(vm, taken); first != nil || again != nil || len(wanted) != 1 {
		t.Errorf("an unknown VM has a status, or its namespace was requested %d times", len(wanted))
	}
	l.noteBackup(vm, &berthv1.Backup{Time: timestamppb.New(taken)}, nil)
	l.note(vm, taken.Add(-time.Minute), time.Time{}, "") // a listing that began earlier
	l.noteBackup(vm, nil, errors.New("no space"))
	if s := l.get(vm, taken); !s.GetTime().AsTime().Equal(taken) || s.GetError() == "" {
		t.Errorf("after a failure, the status is %v", s)
	}
	if s := l.get(vm, time.Now().Add(time.Minute)); s != nil {
		t.Errorf("a later namesake has the status %v", s)
	}
}
