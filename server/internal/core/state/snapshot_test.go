package state

import (
	"bytes"
	"fmt"
	"os"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// sampleState returns a store with identical and distinct nodes, and allocations of every kind: in
// cohorts that share nodes and grants, and with fields of their own.
func sampleState() *Store {
	s := New()
	for i := range 4 {
		put(s, func(tx *Tx) {
			cells := []*berthv1.Cell{{Cores: []string{"0,1", "2,3"}, MemoryMib: uint64(1024 << (i / 3))}}
			tx.PutNode(&berthv1.Node{Id: fmt.Sprint("n", i), Name: fmt.Sprint("node-", i), Address: "10.0.0.1",
				Hardware: &berthv1.Hardware{Cells: cells, DiskMib: 7}, Attributes: map[string]string{"a": "b", "c": fmt.Sprint(i)}})
			tx.PutJob(&berthv1.Job{Namespace: "default", Name: fmt.Sprint("j", i)})
		})
	}
	for job := range 4 {
		put(s, func(tx *Tx) {
			for i := range 20 {
				a := &berthv1.Alloc{Id: AllocID{14: byte(job), 15: byte(i * 37)}.String(), Namespace: "default", Job: fmt.Sprint("j", job), Group: "g", Index: uint32(i),
					NodeId: fmt.Sprint("n", (i+job)%5), NodeName: fmt.Sprint("node-", (i+job)%5), CreateRevision: tx.Revision(), Assignment: &berthv1.Assignment{DiskMib: uint64(i % 3)}}
				switch i % 4 {
				case 0:
					a.PreemptedBy, a.Desired = "default/other/g", berthv1.Alloc_evict
				case 1:
					a.Health, a.Canary, a.Tasks = berthv1.Alloc_healthy, true, []*berthv1.TaskState{{Task: "t", Pid: 7}}
				}
				tx.PutAlloc(a)
			}
		})
	}
	return s
}

// Version 2 snapshots repeat the node IDs in each cohort.
func TestSnapshotOfVersion2IsRead(t *testing.T) {
	file, err := os.ReadFile("testdata/snapshot-v2")
	if err != nil {
		t.Fatal(err)
	}
	old, err := Read(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	want := sampleState()
	if !bytes.Equal(old.View().Hash(), want.View().Hash()) {
		t.Error("the state differs")
	}
	for row := range want.View().AllocRows() {
		if got := old.View().AllocRow(row.ID().String()); got.hot != row.hot || got.cold != row.cold {
			t.Errorf("%s is %+v, not %+v", row.ID(), got.hot, row.hot)
		}
	}
}

// Any damage to a snapshot or missing part is detected without a panic.
func TestDamagedSnapshotsAreRefused(t *testing.T) {
	var b bytes.Buffer
	if err := sampleState().View().Write(&b); err != nil {
		t.Fatal(err)
	}
	file := b.Bytes()
	for i := 0; i < len(file); i += 11 {
		if _, err := Read(bytes.NewReader(file[:i])); err == nil {
			t.Errorf("accepted a snapshot truncated at byte %d", i)
		}
		file[i] ^= 1 << (i % 8)
		if _, err := Read(bytes.NewReader(file)); err == nil {
			t.Errorf("accepted a snapshot with byte %d damaged", i)
		}
		file[i] ^= 1 << (i % 8)
	}
	if _, err := Read(bytes.NewReader(file)); err != nil {
		t.Error(err)
	}
}
