package runner

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// pinnedAndReduced returns an allocation with an exclusive core, and the same one on standby.
func pinnedAndReduced(job *berthv1.Job) (active, standby *berthv1.Alloc) {
	active = webAlloc(job, "a1")
	name := job.GetGroups()[0].GetTasks()[0].GetName()
	active.Assignment.Tasks = []*berthv1.TaskGrant{{Task: name, Cells: []*berthv1.CellGrant{{Cell: 1, Cpus: "2,6", MemoryMib: 100}}}}
	standby = proto.CloneOf(active)
	standby.Standby, standby.Assignment.Standby = true, &berthv1.StandbyGrant{ActiveTasks: active.GetAssignment().GetTasks(), SwapMib: 90}
	standby.Assignment.Tasks = []*berthv1.TaskGrant{{Task: name, Cells: []*berthv1.CellGrant{{Cell: 1, CpuMilli: 100, MemoryMib: 10}}}}
	return active, standby
}

func TestStandbyAndWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer func() { n.end() }()
		job := webJob()
		active, standby := pinnedAndReduced(job)
		id := "a1/" + job.GetGroups()[0].GetTasks()[0].GetName()
		n.assign(complete(1, job, active))
		pid := n.want("a1", berthv1.Alloc_running).GetTasks()[0].GetPid()
		wantStandby := func() {
			t.Helper()
			time.Sleep(pageOutDelay + time.Second)
			state, dt := n.status("a1").GetTasks()[0], n.driver.task(id)
			if want := (drivers.Standby{CPUs: "7", CPUMilli: 100, MemoryBytes: 10 << 20, SwapBytes: 90 << 20}); dt.Standby == nil || *dt.Standby != want {
				t.Errorf("the driver got %+v, want %+v", dt.Standby, want)
			}
			if dt.Grant.GetCells()[0].GetMemoryMib() != 100 || state.GetStandby().GetSwappedBytes() == 0 || state.GetPid() != pid {
				t.Errorf("grant %v, state %v", dt.Grant, state)
			}
			if held := len(n.m.cpuOwners.cpus); held != 0 {
				t.Errorf("the task still holds its exclusive CPUs")
			}
		}
		n.assign(complete(2, job, standby))
		wantStandby()
		n.restart()
		wantStandby()
		began := time.Now()
		time.Sleep(10 * pageOutPeriod)
		if reports, calls := len(n.reports.since(began)), n.driver.Calls()["PageOut"]; reports > 0 || calls < 10 {
			t.Errorf("%d reports and %d calls of PageOut in 10 periods", reports, calls)
		}

		n.assign(complete(3, job, active))
		u := n.want("a1", berthv1.Alloc_running)
		if state := u.GetTasks()[0]; n.driver.task(id).Standby != nil || state.GetStandby() != nil || state.GetPid() != pid || !strings.Contains(eventsOf(u), "woken: restored to CPUs 2,6") {
			t.Errorf("after waking: %v", state)
		}
	})
}

// A liveness check restarts a task only after it has been woken.
func TestLivenessIsIgnoredOnStandby(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := webJob()
		job.Groups[0].Services[0].Checks[0].On = "both"
		active, standby := pinnedAndReduced(job)
		n.assign(complete(1, job, standby))
		time.Sleep(time.Second)
		if cpus := n.driver.task("a1/" + job.GetGroups()[0].GetTasks()[0].GetName()).Standby.CPUs; cpus != "2-3,6-7" {
			t.Errorf("a task that starts on standby has the CPUs %q, want all shared ones of its cell", cpus)
		}
		n.fail("http", "timeout")
		time.Sleep(time.Minute)
		if u := n.want("a1", berthv1.Alloc_running); u.GetTasks()[0].GetRestarts() != 0 || web(t, u).GetReady() {
			t.Fatalf("on standby: %v", u)
		}
		n.assign(complete(2, job, active))
		time.Sleep(4 * time.Second)
		if u := n.status("a1"); u.GetTasks()[0].GetRestarts() == 0 {
			t.Errorf("after waking: %v", u)
		}
	})
}
