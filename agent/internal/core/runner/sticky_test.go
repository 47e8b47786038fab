package runner

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// instanceVolume is the one volume that the servers give to every allocation.
type instanceVolume struct {
	mu sync.Mutex
	// id is empty until the first call creates the volume, with content in the file "id".
	id, content, emptyReason string
	// refusals are returned first.
	refusals []error
	calls    int
	// unrecorded is the result of reports.
	unrecorded error
}

func (n *node) OpenInstanceVolume(context.Context, *berthv1.OpenInstanceVolumeRequest) (_ *berthv1.OpenInstanceVolumeResponse, err error) {
	v := &n.volume
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.calls++; len(v.refusals) > 0 {
		err, v.refusals = v.refusals[0], v.refusals[1:]
		return nil, err
	}
	if v.id == "" {
		dir := n.t.TempDir()
		v.id = "v" + filepath.Base(dir)
		err = errors.Join(os.WriteFile(dir+"/id", []byte(v.content), 0o600), directory.New(n.dir, slog.New(slog.DiscardHandler)).Import(storage.Image{ID: v.id}, dir))
	}
	x := &berthv1.VolumeState{Id: v.id, Instance: &berthv1.InstanceVolume{EmptyReason: v.emptyReason}}
	return &berthv1.OpenInstanceVolumeResponse{Volume: &berthv1.Volume{Name: "j.g.0", State: x}}, err
}

func (n *node) ReportInstanceVolumes(context.Context, *berthv1.ReportInstanceVolumesRequest) (*berthv1.ReportInstanceVolumesResponse, error) {
	return &berthv1.ReportInstanceVolumesResponse{}, n.volume.unrecorded
}

// stickyJob has one instance with a disk and two tasks.
func stickyJob() *berthv1.Job {
	job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {}, "u": {}})
	job.Groups[0].Stateful = &berthv1.Stateful{StickyDisk: true}
	return job
}

// successor returns an allocation that replaces another.
func successor(job *berthv1.Job, id, before string) *berthv1.Alloc {
	a := allocOf(job, id)
	a.PreviousAlloc = before
	return a
}

func (n *node) data(id string) string {
	return filepath.Join(Layout{Data: n.dir}.AllocDir(id), "shared", "data")
}

// leaveDisk runs an allocation that leaves a disk with one file, "id".
func (n *node) leaveDisk(job *berthv1.Job, a *berthv1.Alloc) {
	n.t.Helper()
	n.assign(complete(1, job, a))
	n.want(a.Id, berthv1.Alloc_running)
	if err := os.WriteFile(n.data(a.Id)+"/id", []byte(a.Id), 0o600); err != nil {
		n.t.Fatal(err)
	}
	n.stop(job, a)
}

func (n *node) stop(job *berthv1.Job, a *berthv1.Alloc) {
	n.t.Helper()
	stop := a.ShallowCopy()
	stop.Desired = berthv1.Alloc_stop
	n.assign(&berthv1.Assignments{AppliesTo: 1, ResultsIn: 2, Jobs: []*berthv1.Job{job}, Allocs: []*berthv1.Alloc{stop}})
	n.want(a.Id, berthv1.Alloc_complete)
}

func (n *node) wantData(id, want string) {
	n.t.Helper()
	if b, err := os.ReadFile(n.data(id) + "/id"); string(b) != want || err != nil {
		n.t.Errorf("the disk of %s has %q, want %q (%v)", id, b, want, err)
	}
}

// diskEvents returns the disk-related events of an allocation's tasks.
func diskEvents(u *berthv1.AllocStatusUpdate) string {
	var text []string
	for _, st := range u.GetTasks() {
		for _, e := range st.GetEvents() {
			if strings.Contains(e.GetType(), "disk") {
				text = append(text, e.GetType()+": "+e.GetMessage())
			}
		}
	}
	return strings.Join(text, "; ")
}

func TestDiskStaysOnItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		n.start()
		defer n.end()
		n.leaveDisk(job, allocOf(job, "a1"))
		n.m.cfg.MaxDead = -1 // every terminated allocation exceeds the limit
		n.m.deleteOldDirs()
		if !n.m.cfg.Layout.isEmpty("a1") {
			t.Error("the unneeded directory still exists")
		}
		n.restart()
		n.assign(&berthv1.Assignments{AppliesTo: 2, ResultsIn: 3, Allocs: []*berthv1.Alloc{successor(job, "a2", "a1")}})
		u := n.want("a2", berthv1.Alloc_running)
		n.wantData("a2", "a1")
		if s := diskEvents(u); !strings.Contains(s, "using volume j.g.0") {
			t.Errorf("events = %q", s)
		}
		calls := n.volume.calls
		n.restart()
		if err := n.m.Restart("a2", ""); err != nil {
			t.Fatal(err)
		}
		if n.want("a2", berthv1.Alloc_running); n.volume.calls != calls {
			t.Error("a restart needed the servers")
		}
		// A task deletes the directory and restarts. It waits until the servers give it a new volume.
		if err := os.RemoveAll(n.data("a2")); err != nil {
			t.Fatal(err)
		}
		if err := n.m.Restart("a2", ""); err != nil {
			t.Fatal(err)
		}
		if s := diskEvents(n.status("a2")); !strings.Contains(s, "does not have the data of volume j.g.0") {
			t.Errorf("events = %q", s)
		}
		n.volume.id, n.volume.content = "", "new"
		if err := n.m.StartEmpty("a2"); !problem.Is(err, problem.NotFound) {
			t.Error(err)
		}
		n.want("a2", berthv1.Alloc_running)
		n.wantData("a2", "new")
	})
}

// The disk of an earlier release is kept until it has become a volume.
func TestDiskWithoutAVolumeIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		n.volume.unrecorded = problem.New(problem.Unavailable, "", "the servers are too old")
		if err := os.MkdirAll(n.data("a1"), 0o700); err != nil {
			t.Fatal(err)
		}
		n.start()
		defer n.end()
		n.leaveDisk(job, allocOf(job, "a1"))
		n.m.cfg.MaxDead = -1
		n.m.deleteOldDirs()
		n.wantData("a1", "a1")
	})
}

// An active allocation keeps its disk, and one that never ran never had the latest data.
func TestDiskComesFromLastStartedAlloc(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		n.start()
		defer n.end()
		first, second := allocOf(job, "a1"), successor(job, "a2", "a1")
		n.assign(complete(1, job, first))
		n.want("a1", berthv1.Alloc_running)
		if err := os.WriteFile(n.data("a1")+"/id", []byte("a1"), 0o600); err != nil {
			t.Fatal(err)
		}
		n.assign(&berthv1.Assignments{AppliesTo: 1, ResultsIn: 1, Allocs: []*berthv1.Alloc{second}})
		if s := diskEvents(n.want("a2", berthv1.Alloc_pending)); !strings.Contains(s, "has not stopped yet") {
			t.Errorf("events = %q", s)
		}
		n.stop(job, second)
		n.stop(job, first)
		n.assign(&berthv1.Assignments{AppliesTo: 2, ResultsIn: 3, Allocs: []*berthv1.Alloc{successor(job, "a3", "a2")}})
		n.want("a3", berthv1.Alloc_running)
		n.wantData("a3", "a1")
	})
}

func TestDiskComesFromAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		job.Groups[0].Tasks = job.Groups[0].Tasks[:1] // each task retries on its own schedule
		busy := problem.New(problem.Unavailable, "busy", "volume j.g.0 is being copied from node n7")
		n.volume.content, n.volume.refusals = "far", []error{problem.New(problem.Unavailable, "", "node n7 is away"), busy, busy, busy}
		n.start()
		defer n.end()
		n.assign(complete(1, job, successor(job, "a2", "far")))
		if s := diskEvents(n.want("a2", berthv1.Alloc_pending)); strings.Count(s, "waiting for its disk: disk: node n7 is away") != 1 {
			t.Errorf("events = %q", s)
		}
		if _, err := os.Stat(n.data("a2")); err == nil {
			t.Error("the allocation has a disk before its volume has arrived")
		}
		time.Sleep(time.Minute)
		s := diskEvents(n.want("a2", berthv1.Alloc_running))
		n.wantData("a2", "far")
		if strings.Count(s, "waiting for its disk") != 1 || n.volume.calls != 5 {
			t.Errorf("%d calls, events = %q", n.volume.calls, s)
		}
	})
}

func TestMissingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		n.volume.emptyReason = "node n7, which had the disks, was removed"
		n.start()
		defer n.end()
		n.assign(complete(1, job, successor(job, "a2", "far")))
		s := diskEvents(n.want("a2", berthv1.Alloc_running))
		n.wantData("a2", "")
		if s != "disk: starting with empty disks: node n7, which had the disks, was removed" {
			t.Errorf("events = %q", s)
		}
	})
}

func TestStopEndsTheWaitForADisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, job := newNode(t), stickyJob()
		n.volume.refusals = slices.Repeat([]error{problem.New(problem.Unavailable, "busy", "volume j.g.0 is being copied from node n7")}, 1000)
		n.start()
		defer n.end()
		slow := successor(job, "slow", "far")
		n.assign(complete(1, job, slow))
		time.Sleep(10 * time.Second)
		if s := diskEvents(n.want("slow", berthv1.Alloc_pending)); !strings.Contains(s, "is being copied from node n7") {
			t.Errorf("events = %q", s)
		}
		n.stop(job, slow)
	})
}

// The agent is killed and restarted at every failpoint of a successor's start. The disk must arrive
// once and complete, and the tasks must start once.
func TestDiskSurvivesACrashAnywhere(t *testing.T) {
	for name, from := range map[string]string{"same node": "a1", "other node": "far", "gone": "none"} {
		t.Run(name, func(t *testing.T) {
			for at, crashed := 1, true; crashed && !t.Failed(); at++ {
				synctest.Test(t, func(t *testing.T) { crashed = crashDisk(t, from, at) })
				if !crashed {
					t.Logf("%d points", at-1)
				}
			}
		})
	}
}

func crashDisk(t *testing.T, from string, at int) (crashed bool) {
	n, job := newNode(t), stickyJob()
	n.volume.content = strings.TrimPrefix(from, "none")
	n.start()
	defer func() { n.end() }()
	if from == "a1" {
		n.leaveDisk(job, allocOf(job, "a1"))
	}
	count, where, points := 0, "", make(chan struct{}, 1)
	points <- struct{}{}
	n.fault = func(p string) error {
		<-points
		defer func() { points <- struct{}{} }()
		if count++; crashed || count == at {
			if !crashed {
				where = p
			}
			crashed = true
			return errCrash
		}
		return nil
	}
	n.assign(&berthv1.Assignments{AppliesTo: 2, ResultsIn: 3, Jobs: []*berthv1.Job{job}, Allocs: []*berthv1.Alloc{successor(job, "a2", from)}})
	time.Sleep(time.Minute)
	synctest.Wait()
	pids := map[int]bool{}
	note := func() {
		for _, pid := range append(n.driver.started("a2/t"), n.driver.started("a2/u")...) {
			pids[pid] = true
		}
	}
	note()
	if crashed {
		n.fault = nil
		n.restart()
		time.Sleep(time.Minute)
	}
	n.want("a2", berthv1.Alloc_running)
	n.wantData("a2", strings.TrimPrefix(from, "none"))
	note()
	if len(pids) != 2 {
		t.Errorf("crash at %d (%s): the processes of two tasks are %v", at, where, pids)
	}
	return crashed
}
