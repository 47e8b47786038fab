package vm

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRestoreNamesTheDisksThatItSkips(t *testing.T) {
	config, err := structpb.NewStruct(map[string]any{"disks": []any{map[string]any{"name": "root", "volume": "root"}}})
	if err != nil {
		t.Fatal(err)
	}
	g := &berthv1.Group{Tasks: []*berthv1.Task{{Name: "vm", Driver: "qemu", Config: config}}}
	backup := &berthv1.Backup{Disks: []*berthv1.BackupDisk{{Name: "root", Settings: &berthv1.VolumeSpec{}}, {Name: "logs", Settings: &berthv1.VolumeSpec{}}}}
	if got := skippedDisks(backup, g, "vm"); len(got) != 1 || !strings.Contains(got[0], `"logs"`) {
		t.Errorf("got %q", got)
	}
}

func TestLatestBackupIsNotOfANamesake(t *testing.T) {
	at := func(second int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(second, 0)) }
	b := &berthv1.StoredBackup{Id: "b1", CreateTime: at(10)}
	bin := []*berthv1.RetainedDisk{{Vm: "db", CreateTime: at(5)}, {Vm: "web", CreateTime: at(20)}}
	if err := checkNotOfNamesake(b, "db", bin); err != nil {
		t.Error(err)
	}
	if err := checkNotOfNamesake(b, "db", append(bin, &berthv1.RetainedDisk{Vm: "db", CreateTime: at(20)})); err == nil {
		t.Error("the backup of an earlier VM was accepted")
	}
}
