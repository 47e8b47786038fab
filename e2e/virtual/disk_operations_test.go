package virtual

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (v *markedVM) update() {
	_, before := v.find(berthv1.Alloc_running)
	v.revision++
	v.run()
	if _, after := v.find(berthv1.Alloc_running); after != before {
		v.t.Errorf("an update moved the VM from %s to %s", before.name, after.name)
	}
}

func (v *markedVM) stop(purge bool) {
	v.must(call(v.cluster, stopJob, &berthv1.StopJobRequest{Job: "vm", Purge: purge}))
	v.disturb()
	v.collect()
}

func (v *markedVM) collect() {
	v.must(berthv1.NewOperatorServiceClient(v.conn()).CollectGarbage(v.t.Context(), &berthv1.CollectGarbageRequest{}))
	v.disturb()
}

// powerOff exits the VM until its restarts are used up and it is rescheduled.
func (v *markedVM) powerOff() {
	a, h := v.find(berthv1.Alloc_running)
	v.await("a failed allocation", func() bool {
		h.host.End(a.GetId()+"/t", drivers.Exit{})
		return v.leader().proc.Store().View().Alloc(a.GetId()).Ended()
	})
	v.collect()
}

// outage stops the instance's host or agent for the given time, and up to 7 minutes more.
func (v *markedVM) outage(reboot bool, least time.Duration) {
	_, h := v.find(berthv1.Alloc_running)
	h.crash()
	if reboot {
		h.host.Reboot()
	}
	time.Sleep(least + time.Duration(v.rng.IntN(8))*time.Minute)
	v.collect()
	if v.rng.IntN(2) == 0 {
		v.stop(false)
		v.run()
	}
	h.start()
}

// drainHost switches the host off as soon as its drain is complete.
func (v *markedVM) drainHost() {
	_, h := v.find(berthv1.Alloc_running)
	v.drain(&berthv1.DrainNodeRequest{NodeId: h.name})
	for began := time.Now(); v.node(h.name).GetDrain().GetDoneTime() == nil; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 5*time.Minute {
			v.t.Fatalf("the drain does not complete:\n%s", v.describe())
		}
	}
	h.crash()
	v.wantMarker()
	h.start()
	v.drain(&berthv1.DrainNodeRequest{NodeId: h.name, Disable: true})
	v.disturb()
}

func (v *markedVM) scale() {
	a, _ := v.find(berthv1.Alloc_running)
	jobs, zero := berthv1.NewJobServiceClient(v.conn()), &berthv1.ScaleJobRequest{Job: "vm", Group: v.group}
	v.whileProtected(func() { v.wantRefused(jobs.ScaleJob(v.t.Context(), zero)) })
	v.must(jobs.ScaleJob(v.t.Context(), zero))
	v.disturb()
	v.collect()
	v.awaitDisksOf(a.GetId())
	v.run()
}

func (v *markedVM) newImage() {
	old := v.image
	v.image = fmt.Sprint("/images/", v.rng.Int())
	if v.sticky {
		v.run()
		return
	}
	if v.rng.IntN(2) == 0 {
		v.stop(false)
	}
	v.replace()
	v.want("", v.marker)
	id := v.awaitReplaced("root")
	if v.rng.IntN(2) == 0 {
		v.restore(id)
		return
	}
	v.image = old
	v.replace()
}

// longOutage exceeds every default wait for a node.
const longOutage = 15 * time.Minute

func (v *markedVM) loseHost() {
	a, h := v.find(berthv1.Alloc_running)
	h.crash()
	time.Sleep(longOutage)
	if v.leader().proc.Store().View().Alloc(a.GetId()).GetStatus() != berthv1.Alloc_unknown {
		v.t.Fatalf("the VM did not wait for its host:\n%s", v.describe())
	}
	v.must(v.allocs().StopAlloc(v.t.Context(), &berthv1.StopAllocRequest{AllocId: a.GetId(), Force: v.sticky}))
	v.collect()
	waiting, _ := v.find(berthv1.Alloc_pending)
	startEmpty := &berthv1.StartEmptyRequest{AllocId: waiting.GetId()}
	v.whileProtected(func() { v.wantRefused(v.recycle().StartEmpty(v.t.Context(), startEmpty)) })
	v.must(v.recycle().StartEmpty(v.t.Context(), startEmpty))
	v.want("", "")
	v.collect()
	h.start()
	v.restore(v.awaitDisksOf(a.GetId()))
}

// keepOld has the VM replaced during an outage, and the replacement stopped afterwards.
func (v *markedVM) keepOld() {
	if v.sticky {
		return
	}
	v.policy = &berthv1.DisconnectPolicy{LostAfter: durationpb.New(time.Hour), Reconcile: "keep_old"}
	v.run()
	_, h := v.find(berthv1.Alloc_running)
	h.crash()
	v.want("", "")
	h.start()
	time.Sleep(time.Minute)
	v.policy = nil
	v.stop(false)
	v.run()
}

func (v *markedVM) purge() {
	a, _ := v.find(berthv1.Alloc_running)
	v.stop(true)
	v.run()
	v.want("", "")
	v.restore(v.awaitDisksOf(a.GetId()))
}

func (v *markedVM) saveSnapshot() (file []byte) {
	save, err := berthv1.NewOperatorServiceClient(v.conn()).SaveSnapshot(v.t.Context(), &berthv1.SaveSnapshotRequest{})
	v.must(nil, err)
	for chunk, err := save.Recv(); !errors.Is(err, io.EOF); chunk, err = save.Recv() {
		v.must(nil, err)
		file = append(file, chunk.GetData()...)
	}
	return file
}

func (v *markedVM) loadSnapshot(file []byte) {
	restore, err := berthv1.NewOperatorServiceClient(v.conn()).RestoreSnapshot(v.t.Context())
	v.must(nil, err)
	for data := range slices.Chunk(file, 64<<10) {
		v.must(nil, restore.Send(&berthv1.SnapshotChunk{Data: data}))
	}
	v.must(restore.CloseAndRecv())
}

// restoreSnapshot restores a snapshot of the servers' state that was taken before change.
func (v *markedVM) restoreSnapshot(change func()) {
	file := v.saveSnapshot()
	change()
	v.mark(v.marker + ", after the snapshot")
	if v.rng.IntN(2) == 0 {
		v.collect()
	}
	v.loadSnapshot(file)
	v.disturb()
	v.wantMarker()
	v.confirm() // the snapshot may have an older job, and later operations expect v's
}

func (v *markedVM) bin() []*berthv1.RetainedDisk {
	r, err := v.recycle().ListRetainedDisks(v.t.Context(), &berthv1.ListRetainedDisksRequest{})
	v.must(nil, err)
	return r.GetDisks()
}

func (v *markedVM) awaitRetained(match func(*berthv1.RetainedDisk) bool) string {
	v.t.Helper()
	var bin []*berthv1.RetainedDisk
	v.await("a disk in the recycle bin", func() bool { bin = v.bin(); return slices.ContainsFunc(bin, match) })
	return bin[slices.IndexFunc(bin, match)].GetId()
}

// awaitDisksOf waits for the entry with all disks of an allocation. A single disk that was replaced earlier may name it too.
func (v *markedVM) awaitDisksOf(allocID string) string {
	v.t.Helper()
	return v.awaitRetained(func(d *berthv1.RetainedDisk) bool { return d.GetAllocId() == allocID && d.GetDisk() == "" })
}

// awaitReplaced waits for the disk that the running allocation replaced when it started. The bin
// may list older disks of that name before the agent reports this one.
func (v *markedVM) awaitReplaced(disk string) string {
	v.t.Helper()
	a, _ := v.find(berthv1.Alloc_running)
	return v.awaitRetained(func(d *berthv1.RetainedDisk) bool {
		return d.GetDisk() == disk && d.GetCreateTime().AsTime().Equal(a.GetCreateTime().AsTime())
	})
}

func (v *markedVM) restore(id string) {
	v.t.Helper()
	v.must(v.recycle().RestoreRetainedDisk(v.t.Context(), &berthv1.RestoreRetainedDiskRequest{DiskId: id}))
	v.disturb()
}
