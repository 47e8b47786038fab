package state

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDeletedVMHolders(t *testing.T) {
	holder := func(namespace, id string, disks ...string) *berthv1.Volume {
		resolved := &berthv1.VMResolved{Creator: "mentioned"}
		for _, disk := range disks {
			resolved.Disks = append(resolved.Disks, &berthv1.VMOwnedDisk{RecycledId: disk})
		}
		encoded, err := proto.Marshal(&berthv1.Resource{Name: "db", Resolved: resource.Encode(resolved)})
		if err != nil {
			t.Fatal(err)
		}
		return &berthv1.Volume{Namespace: namespace, Name: "db.root~" + id, State: &berthv1.VolumeState{Id: id, DeletedVm: encoded}}
	}
	s := New()
	expect := func(when, id string, want ...string) {
		t.Helper()
		var got []string
		for v := range s.View().DeletedVMHolders("a", id) {
			got = append(got, v.GetState().GetId())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the holders of %q are %q, want %q", when, id, got, want)
		}
	}

	s.Update(1, time.Time{}, func(tx *Tx) {
		tx.PutVolume(holder("a", "first", "first", "data", ""))
		tx.PutVolume(holder("a", "second", "data"))
		tx.PutVolume(holder("ab", "foreign", "data"))
	})
	var snapshot bytes.Buffer
	err := s.View().Write(&snapshot)
	if err == nil {
		s, err = Read(&snapshot)
	}
	if err != nil {
		t.Fatal(err)
	}
	expect("restored", "first", "first")
	expect("restored", "second", "second")
	expect("restored", "data", "first", "second")
	for _, id := range []string{"", "dat", "mentioned", "foreign"} {
		expect("restored", id)
	}

	s.Update(2, time.Time{}, func(tx *Tx) { tx.PutVolume(holder("a", "first", "first", "")) })
	expect("disowned", "data", "second")
	s.Update(3, time.Time{}, func(tx *Tx) { tx.DeleteVolume(holder("a", "second")) })
	expect("destroyed", "data")
	expect("destroyed", "second")
}
