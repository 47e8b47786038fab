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
