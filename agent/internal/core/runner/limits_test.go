package runner

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withMemory returns a new version of a job whose tasks have this much memory.
func withMemory(job *berthv1.Job, version, mib uint64) *berthv1.Job {
	job = proto.CloneOf(job)
	job.Version = version
	for _, t := range job.Groups[0].Tasks {
		t.Resources = &berthv1.Resources{CpuMilli: 100, MemoryMib: mib}
	}
	return job
}

// resizedAlloc returns an allocation with the grant that a job version requests.
func resizedAlloc(job *berthv1.Job, a *berthv1.Alloc) *berthv1.Alloc {
	a = a.ShallowCopy()
	a.JobVersion, a.Assignment = job.GetVersion(), &berthv1.Assignment{}
	for _, t := range job.GetGroups()[0].GetTasks() {
		a.Assignment.Tasks = append(a.Assignment.Tasks, &berthv1.TaskGrant{Task: t.GetName(),
			Cells: []*berthv1.CellGrant{{CpuMilli: t.GetResources().GetCpuMilli(), MemoryMib: t.GetResources().GetMemoryMib()}}})
	}
	return a
}

// eventsOf returns a task's events as "type: message".
func eventsOf(u *berthv1.AllocStatusUpdate) string {
	var text []string
	for _, e := range u.GetTasks()[0].GetEvents() {
		text = append(text, e.GetType()+": "+e.GetMessage())
	}
	return strings.Join(text, "\n")
}

func TestLiveLimitUpdate(t *testing.T) {
	for name, test := range map[string]struct {
		driver string
		fail   error
		starts int
		event  string
	}{
		"live update":          {driver: "mock", starts: 1, event: "limits changed: from 100m of CPU, 64 MiB to 100m of CPU, 128 MiB"},
		"update fails":         {driver: "mock", fail: problem.New(problem.Unavailable, "", "busy"), starts: 2, event: "failed, so the task is restarted: busy"},
		"no update capability": {driver: "bare", starts: 2, event: "so the task is restarted: the driver does not support live updates"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				n.driver.fail = test.fail
				job := withMemory(jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil}), 1, 64)
				job.Groups[0].Tasks[0].Driver = test.driver
				a := resizedAlloc(job, allocOf(job, "a1"))
				n.assign(complete(1, job, a))
				n.want("a1", berthv1.Alloc_running)
				more := withMemory(job, 2, 128)
				n.assign(complete(2, more, resizedAlloc(more, a)))
				time.Sleep(time.Minute)
				u := n.want("a1", berthv1.Alloc_running)
				if got := n.driver.started("a1/t"); len(got) != test.starts {
					t.Errorf("the task was started %d times", len(got))
				}
				if !strings.Contains(eventsOf(u), test.event) {
					t.Errorf("events:\n%s", eventsOf(u))
				}
				if got := n.driver.task("a1/t"); got.Grant.GetCells()[0].GetMemoryMib() != 128 || got.Resources.GetMemoryMib() != 128 {
					t.Errorf("driver updates = %v", got.Grant)
				}
				before := eventsOf(u)
				n.restart()
				n.assign(complete(2, more, resizedAlloc(more, a)))
				if u := n.want("a1", berthv1.Alloc_running); strings.Count(eventsOf(u), "limits") != strings.Count(before, "limits") || len(n.driver.started("a1/t")) > 0 {
					t.Errorf("after the agent was restarted:\n%s", eventsOf(u))
				}
			})
		})
	}
}

// CPUs pass to another task only after the driver has released them, even if the agent or the
// driver fails meanwhile.
func TestCPUsPassToAnotherTask(t *testing.T) {
	withCPUs := func(a *berthv1.Alloc, cpus string) *berthv1.Alloc {
		a = a.ShallowCopy()
		a.Assignment = &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{Cell: 1, Cpus: cpus}}}}}
		return a
	}
	for _, how := range []string{"well", "not while it runs", "the agent is restarted"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil})
				a, b := withCPUs(allocOf(job, "a1"), "2,3,6,7"), withCPUs(allocOf(job, "b1"), "3,7")
				n.assign(complete(1, job, a))
				n.want("a1", berthv1.Alloc_running)
				n.driver.slow = 10 * time.Second
				if how == "not while it runs" {
					n.driver.fail = problem.New(problem.Unavailable, "", "busy")
				}
				a = withCPUs(a, "2,6")
				n.assign(complete(2, job, a, b))
				time.Sleep(5 * time.Second)
				n.want("b1", berthv1.Alloc_pending)
				if how == "the agent is restarted" {
					n.end()
					n.load()
					n.driver.slow = 10 * time.Second
					n.run()
					n.assign(complete(2, job, a, b))
					time.Sleep(9 * time.Second)
					n.want("b1", berthv1.Alloc_pending)
				}
				time.Sleep(20 * time.Second)
				n.want("a1", berthv1.Alloc_running)
				n.want("b1", berthv1.Alloc_running)
			})
		})
	}
}

// Two tasks that swap CPUs do not deadlock.
func TestCPUsAreExchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil})
		on := func(id, cpus string) *berthv1.Alloc {
			a := allocOf(job, id)
			a.Assignment = &berthv1.Assignment{Tasks: []*berthv1.TaskGrant{{Task: "t", Cells: []*berthv1.CellGrant{{Cell: 1, Cpus: cpus}}}}}
			return a
		}
		n.assign(complete(1, job, on("a1", "2,6"), on("b1", "3,7")))
		n.want("a1", berthv1.Alloc_running)
		n.assign(complete(2, job, on("a1", "3,7"), on("b1", "2,6")))
		time.Sleep(time.Minute)
		for id, cpus := range map[string]string{"a1": "3,7", "b1": "2,6"} {
			if got := n.driver.task(id + "/t").Grant.GetCells()[0].GetCpus(); got != cpus {
				t.Errorf("%s has CPUs %s, want %s", id, got, cpus)
			}
		}
	})
}

// A change that is not possible yet is retried while the task keeps running.
func TestBlockedUpdateIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := withMemory(jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil}), 1, 64)
		a := resizedAlloc(job, allocOf(job, "a1"))
		n.assign(complete(1, job, a))
		n.want("a1", berthv1.Alloc_running)
		n.driver.refuse(problem.New(problem.Conflict, "", "the guest holds the disk"))
		more := withMemory(job, 2, 128)
		n.assign(complete(2, more, resizedAlloc(more, a)))
		time.Sleep(5 * time.Minute)
		u := n.want("a1", berthv1.Alloc_running)
		if got := n.driver.started("a1/t"); len(got) != 1 {
			t.Errorf("the task was started %d times", len(got))
		}
		text := eventsOf(u)
		if strings.Count(text, "not changed: the guest holds the disk; retrying") != 1 || !strings.Contains(text, "limits changed: ") {
			t.Errorf("events:\n%s", text)
		}
		n.driver.refuse(nil)
		time.Sleep(time.Minute)
		if got := n.driver.task("a1/t"); got == nil {
			t.Error("the update was not retried")
		}
	})
}

// An agent restart does not change the remaining shutdown_delay.
func TestShutdownDelaySurvivesAgentRestart(t *testing.T) {
	for _, of := range []string{"group", "task", "both"} {
		t.Run(of, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil})
				delay := 0
				if of != "task" {
					job.Groups[0].ShutdownDelay = durationpb.New(10 * time.Second)
					delay += 10
				}
				if of != "group" {
					job.Groups[0].Tasks[0].ShutdownDelay = durationpb.New(20 * time.Second)
					delay += 20
				}
				a := allocOf(job, "a1")
				n.assign(complete(1, job, a))
				n.want("a1", berthv1.Alloc_running)
				a = a.ShallowCopy()
				a.Desired = berthv1.Alloc_stop
				n.assign(complete(2, job, a))
				for second := range delay {
					n.want("a1", berthv1.Alloc_running)
					if second%3 == 2 {
						n.restart()
						n.assign(complete(2, job, a))
					}
					time.Sleep(time.Second)
				}
				time.Sleep(time.Second)
				n.want("a1", berthv1.Alloc_complete)
			})
		})
	}
}

// A task that must restart for its new limits runs with the old ones until it has stopped.
func TestHealthWaitsForNewLimits(t *testing.T) {
	for name, test := range map[string]struct {
		fail  error
		after time.Duration
	}{
		"live":    {nil, 5 * time.Second},
		"restart": {problem.New(problem.Unavailable, "", "busy"), 25 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				n.driver.fail = test.fail
				job := withMemory(jobOf(berthv1.Job_service, map[string]map[string]any{"t": {"stop_delay": "20s"}}), 1, 128)
				job.Update = &berthv1.UpdateStrategy{MinHealthyTime: durationpb.New(5 * time.Second)}
				job.Groups[0].Tasks[0].KillTimeout = durationpb.New(time.Minute)
				a := resizedAlloc(job, allocOf(job, "a1"))
				n.assign(complete(1, job, a))
				time.Sleep(time.Minute)
				less, began := withMemory(job, 2, 64), time.Now()
				n.assign(complete(2, less, resizedAlloc(less, a)))
				time.Sleep(time.Minute)
				u := n.want("a1", berthv1.Alloc_running)
				after := u.GetHealthTime().AsTime().Sub(began).Round(time.Second)
				if u.GetHealth() != berthv1.Alloc_healthy || u.GetHealthVersion() != 2 || after != test.after {
					t.Errorf("version %d is %v after %v, want version 2 healthy after %v", u.GetHealthVersion(), u.GetHealth(), after, test.after)
				}
			})
		})
	}
}
