package backup

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Deleting a backup that a later one builds on hides it, and its data goes with that one.
func TestDeleteFromChain(t *testing.T) {
	t.Parallel()
	r, data := open(t, t.TempDir(), "p"), random(0, 1<<20)
	for range 2 {
		data[0]++
		_, err := r.SaveVolume(t.Context(), volume("1", 0), disk(data))
		must(t, err)
	}
	stored, err := r.Stored(t.Context())
	must(t, err)
	must(t, r.Delete(t.Context(), stored[:1]))
	if left, err := r.VolumeBackups(t.Context(), "data"); err != nil || len(left) != 1 || left[0].GetId() != stored[1].GetId() {
		t.Errorf("the deletion has left %v (%v)", left, err)
	}
	if _, err := r.Find(t.Context(), "data", stored[0].GetId()); !problem.Is(err, problem.NotFound) {
		t.Errorf("finding the deleted backup: %v", err)
	}
	if !bytes.Equal(restoreDisk(t, r, ""), data) {
		t.Error("the remaining backup differs")
	}
	must(t, r.Delete(t.Context(), stored[1:]))
	if all, err := r.Snapshots(t.Context(), nil); err != nil || len(all) > 0 {
		t.Errorf("the repository still has %v (%v)", all, err)
	}
}

func TestPlanDeletionOfVMs(t *testing.T) {
	var all []Snapshot
	manifest := func(id, vm string, links ...string) {
		disks := strings.ReplaceAll(fmt.Sprintf("%q", links), " ", `},{"link":`)
		text := fmt.Sprintf(`{"id":%q,"vm_id":%q,"disks":[{"link":%s}]}`, id, vm, strings.Trim(disks, "[]"))
		all = append(all, Snapshot{ID: vm + id, Foreign: vm == "foreign", Labels: Labels{LabelVM: "ns/db", LabelManifest: text}})
	}
	part := func(link, parent, vm string) {
		all = append(all, Snapshot{ID: link, Foreign: vm == "foreign", Labels: Labels{LabelVM: "ns/db", labelVMID: vm, labelPartOf: "x", labelLink: link, labelParent: parent}})
	}
	part("expired", "", "vm") // retention has deleted its manifest
	part("a", "expired", "vm")
	part("shared", "", "vm")
	manifest("1", "vm", "a", "shared")
	part("b", "a", "vm")
	manifest("2", "vm", "b", "shared")
	for _, other := range []string{"namesake", "foreign"} {
		part(other+"-part", "", other)
		manifest("1", other, other+"-part")
	}
	for _, c := range []struct{ vm, ids, unneeded, needed string }{
		{"vm", "1", "vm1", "expired a"},
		{"vm", "2", "b vm2", "expired"},
		{"vm", "1 2", "expired a shared vm1 b vm2", ""},
		{"namesake", "1 2", "namesake-part namesake1", ""},
		{"foreign", "1", "", ""},
	} {
		var backups []*berthv1.StoredBackup
		for id := range strings.FieldsSeq(c.ids) {
			backups = append(backups, &berthv1.StoredBackup{Kind: "vm", Name: "db", SourceId: c.vm, Id: id})
		}
		if unneeded, needed := planDeletion(all, backups); !slices.Equal(unneeded, strings.Fields(c.unneeded)) || !slices.Equal(needed, strings.Fields(c.needed)) {
			t.Errorf("deleting %s of %s removes %q and hides %q, want %q and %q", c.ids, c.vm, unneeded, needed, c.unneeded, c.needed)
		}
	}
}

func TestDeletedBackupsDoNotCountTowardsKeep(t *testing.T) {
	all := []Snapshot{
		{ID: "a", Labels: Labels{labelLink: "a"}},
		{ID: "b", Labels: Labels{labelLink: "b", labelDeleted: "true"}},
		{ID: "c", Labels: Labels{labelLink: "c", labelParent: "b"}},
	}
	if ids := expired(all, &berthv1.BackupPolicy{Keep: 2}); len(ids) > 0 {
		t.Errorf("retention deletes %q", ids)
	}
}
