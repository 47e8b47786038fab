package runner

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestCrashesExcludePlannedRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": {"run_for": "10s", "exit_code": 3}})
		job.Groups[0].Restart = restart(5, time.Second, "fail")
		n.assign(complete(1, job, allocOf(job, "a1")))
		task := func() *berthv1.TaskState { return n.want("a1", berthv1.Alloc_running).GetTasks()[0] }
		task()
		if err := n.m.Restart("a1", "t"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if st := task(); st.GetRestarts() != 1 || st.GetCrashes() == nil || st.RecentCrashes().GetLast() != nil {
			t.Errorf("after a requested restart: %v", st)
		}
		time.Sleep(20 * time.Second)
		if c := task().GetCrashes(); c.GetCount() != 2 || c.GetLast().GetExitCode() != 3 {
			t.Errorf("after two crashes: %v", c)
		}
	})
}

func TestFailedLiveUpdateIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := withMemory(jobOf(berthv1.Job_service, map[string]map[string]any{"t": nil}), 1, 64)
		a := resizedAlloc(job, allocOf(job, "a1"))
		n.assign(complete(1, job, a))
		update := func() *berthv1.TaskUpdate { return n.want("a1", berthv1.Alloc_running).GetTasks()[0].GetLiveUpdate() }
		update()
		n.driver.refuse(problem.New(problem.Conflict, "", "no such image"))
		more := withMemory(job, 2, 128)
		n.assign(complete(2, more, resizedAlloc(more, a)))
		if u := update(); u.GetFailedVersion() != 2 || u.GetError() != "no such image" {
			t.Errorf("after the failure: %v", u)
		}
		n.driver.refuse(nil)
		time.Sleep(time.Minute)
		if u := update(); u != nil {
			t.Errorf("after a successful retry: %v", u)
		}
	})
}
