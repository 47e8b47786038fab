package backup

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Neither a namesake's backups nor broken ones count towards keep.
func TestSplitExpired(t *testing.T) {
	var all []*berthv1.Backup
	for _, b := range [][3]string{{"a", "other"}, {"b", "vm", "broken"}, {"c", "vm"}, {"d", "vm"}, {"e", "vm", "broken"}, {"f", "other"}, {"g", "vm"}} {
		all = append(all, &berthv1.Backup{Id: b[0], VmId: b[1], Broken: b[2], Time: timestamppb.Now()})
	}
	for keep, want := range []string{"", "bcde", "bc", "b", ""} {
		got := ""
		_, expired := splitExpired(all, func(b *berthv1.Backup) bool { return b.GetVmId() == "vm" }, &berthv1.BackupPolicy{Keep: uint32(keep)})
		for _, b := range expired {
			got += b.GetId()
		}
		if got != want {
			t.Errorf("keep = %d expires %q, want %q", keep, got, want)
		}
	}
}

// A VM whose first volume was restored from a backup keeps that VM's ID, also after the backup has expired.
func TestPredecessor(t *testing.T) {
	disk := func(name, id, source string) []*berthv1.BackupDisk {
		return []*berthv1.BackupDisk{{Name: name, VolumeId: id, Restore: source, Settings: &berthv1.VolumeSpec{}}}
	}
	source := &berthv1.Backup{VmId: "old", Disks: disk("root", "lost", "root@1")}
	for name, c := range map[string]struct {
		backup   *berthv1.Backup
		restored []*berthv1.BackupDisk
		want     string
	}{
		"restored":               {source, disk("root", "new", "root@1"), "old"},
		"source has expired":     {&berthv1.Backup{VmId: "old", ReportedVmId: vmID("new")}, nil, "old"},
		"namesake":               {source, nil, ""},
		"from another backup":    {source, disk("root", "new", "root@2"), ""},
		"not the first volume":   {source, disk("root", "second", "root@1"), ""},
		"attached as other disk": {source, disk("recovery", "new", "root@1"), ""},
		"of a former namespace":  {&berthv1.Backup{VmId: "old", ReportedVmId: vmID("new"), Foreign: true}, nil, ""},
	} {
		s := Scope{VM: vmID("new"), Server: &berthv1.VMBackupScope{RestoredVolumes: c.restored}}
		if got := s.predecessor([]*berthv1.Backup{c.backup}); got != c.want {
			t.Errorf("%s: the predecessor is %q, want %q", name, got, c.want)
		}
	}
}
