package inventory

import "testing"

func TestCapacityRecoversAfterStartOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	var d diskSpace
	d.readMiB(dir)
	d.mib = 0 // as measured on a full disk
	if d.readMiB(dir) == 0 {
		t.Error("the node still offers no disk after space was freed")
	}
}
