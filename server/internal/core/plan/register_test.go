package plan

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// run registers a job through the loop, and returns the evaluation's ID.
func (c *cluster) run(j *berthv1.Job) (string, error) {
	j = proto.CloneOf(j)
	j.Version = c.job(j.GetName()).GetVersion() + 1
	id := c.id("eval")
	result, err := c.loop.Register(context.Background(), &berthv1.JobRegistered{
		Job: j, Evaluation: &berthv1.Evaluation{Id: id, Namespace: j.GetNamespace(), Job: j.GetName()}})
	return id, cmp.Or(err, result.Err)
}

func (c *cluster) mustRun(j *berthv1.Job) string {
	c.t.Helper()
	id, err := c.run(j)
	if err != nil {
		c.t.Fatal(err)
	}
	return id
}

// failing calls f before each entry is written. An error from f fails the entry.
func (c *cluster) failing(f func(*berthv1.LogEntry) error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail = f
}

func TestRegisterAndPlaceInOneEntry(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.settle(time.Second)
		before := c.entries
		eval := c.mustRun(newJob("web", 2, 500, func(j *berthv1.Job) { j.Groups[0].Update = &berthv1.UpdateStrategy{} }))
		if n := c.entries - before; n != 1 || len(c.allocs("web")) != 2 {
			t.Fatalf("%d entries for\n%s", n, c.describe("web"))
		}
		e := c.wantEval(eval, berthv1.Evaluation_complete)
		if a, job := c.allocs("web")[0], c.job("web"); a.GetEvalId() != eval || a.GetCreateRevision() != job.GetSpecRevision() || e.GetGroups()[0].GetPlaced() != 2 {
			t.Errorf("%v of %v, %v", a, job, e)
		}
		c.wantStatus("web", berthv1.Job_running)
		time.Sleep(10 * time.Millisecond)
		if n := c.loop.Stats().Looks; n != 1 || c.entries-before != 1 {
			t.Errorf("%d evaluations and %d entries for a job that was placed on registration", n, c.entries-before)
		}
		c.settle(time.Second)
		c.wantRunning("web", 2)
		c.mustRun(newJob("web", 3, 700))
		c.settle(time.Minute)
		c.wantRunning("web", 3)
		if c.refused != 0 {
			t.Errorf("%d placements refused", c.refused)
		}
	})
}

// A job that does not fit is registered alone, and is blocked like any other.
func TestRegisterWithoutCapacity(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		eval := c.mustRun(newJob("web", 3, 500))
		c.settle(time.Second)
		c.wantRunning("web", 2)
		c.wantEval(eval, berthv1.Evaluation_blocked)
		c.node("n2", 1000, 4000)
		c.settle(time.Second)
		c.wantRunning("web", 3)
	})
}

// Of two concurrent registrations of one name, one is refused and its grants are released.
func TestConcurrentRegistrationsOfOneName(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.settle(time.Second)
		external := newJob("web", 1, 600)
		c.failing(func(e *berthv1.LogEntry) error {
			if e.GetJobRegistered().GetPlan() != nil {
				c.register(newJob("web", 1, 900))
			}
			return nil
		})
		if _, err := c.run(external); !problem.Is(err, problem.Conflict) {
			t.Fatalf("%v", err)
		}
		c.settle(time.Second)
		c.wantRunning("web", 1)
		if a := c.allocs("web"); len(a) != 1 || a[0].GetAssignment().GetTasks()[0].GetCells()[0].GetCpuMilli() != 900 {
			t.Errorf("%v", a)
		}
		c.mustRun(newJob("more", 1, 100))
		c.settle(time.Second)
		c.wantRunning("more", 1)
	})
}

// A failed registration leaves no state behind.
func TestFailedRegistration(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 1000, 4000)
		c.settle(time.Second)
		c.failing(func(*berthv1.LogEntry) error { return problem.New(problem.Unavailable, "", "the disk is slow") })
		if _, err := c.run(newJob("web", 1, 1000)); !problem.Is(err, problem.Unavailable) {
			t.Fatalf("%v", err)
		}
		c.failing(nil)
		c.settle(time.Second)
		if c.job("web") != nil || len(c.allocs("web")) > 0 {
			t.Errorf("%v\n%s", c.job("web"), c.describe("web"))
		}
		c.mustRun(newJob("other", 1, 1000))
		c.settle(time.Second)
		c.wantRunning("other", 1)
	})
}

// A registration during a leader change gets a definite result, and the next leader accepts its
// placements.
func TestRegistrationDuringLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stop := c.lead()
		c.node("n1", 4000, 4000)
		c.settle(time.Second)
		notified := make(chan error)
		go func() {
			_, err := c.run(newJob("web", 1, 500))
			notified <- err
		}()
		time.Sleep(logDelay / 2)
		stopped := make(chan struct{})
		go func() {
			stop()
			close(stopped)
		}()
		if err := <-notified; err != nil || len(c.allocs("web")) != 1 {
			t.Errorf("%v\n%s", err, c.describe("web"))
		}
		<-stopped
		c.mustRun(newJob("late", 1, 500)) // no loop is running
		if c.job("late") == nil || len(c.allocs("late")) > 0 {
			t.Errorf("%v\n%s", c.job("late"), c.describe("late"))
		}
		defer c.lead()()
		c.settle(time.Second)
		c.wantRunning("web", 1)
		c.wantRunning("late", 1)
		if c.refused != 0 {
			t.Errorf("%d placements refused", c.refused)
		}
	})
}

// A reload of the state preserves a registration in flight.
func TestReloadDuringRegistration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stop := c.lead()
		c.node("n1", 1000, 4000)
		c.settle(time.Second)
		c.failing(func(e *berthv1.LogEntry) error {
			if e.GetJobRegistered() != nil {
				var state bytes.Buffer
				if err := c.store.View().Write(&state); err != nil {
					return err
				}
				if err := c.fsm.Restore(io.NopCloser(&state)); err != nil {
					return err
				}
				c.node("n2", 1000, 4000)
				time.Sleep(time.Second)
			}
			return nil
		})
		c.mustRun(newJob("web", 1, 700))
		c.failing(nil)
		c.mustRun(newJob("other", 1, 700))
		c.settle(time.Second)
		c.wantRunning("web", 1)
		c.wantRunning("other", 1)
		stop()
		for key, j := range c.loop.jobs {
			if j.inFlight != 0 || j.registering != nil {
				t.Errorf("%v: %d entries in flight, registering %v", key, j.inFlight, j.registering)
			}
		}
		if c.refused != 0 || len(c.loop.pending) > 0 {
			t.Errorf("%d placements refused, %d pending", c.refused, len(c.loop.pending))
		}
	})
}

// Nothing else causes an evaluation here, so the placement itself must set the timer.
func TestMaxRunTimeStopsAJobThatHasNoOtherEvents(t *testing.T) {
	withLoop(t, func(c *cluster) {
		c.node("n1", 4000, 4000)
		c.settle(time.Second)
		c.mustRun(newJob("direct", 1, 1000, asBatch, limitedTo(time.Minute)))
		c.register(newJob("evaluated", 1, 1000, asBatch, limitedTo(time.Minute)))
		c.settle(time.Second)
		pass(57 * time.Second)
		c.wantRunning("direct", 1)
		c.wantRunning("evaluated", 1)
		c.settle(4 * time.Second)
		for _, name := range []string{"direct", "evaluated"} {
			if !c.allocs(name)[0].TimedOut() {
				t.Errorf("%s outlived its limit:\n%s", name, c.describe(name))
			}
		}
	})
}
