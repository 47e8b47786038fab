package plan

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// stepJob returns a batch job of one instance that waits for the given result of other jobs.
func stepJob(name, condition string, after ...string) *berthv1.Job {
	return newJob(name, 1, 100, func(j *berthv1.Job) {
		j.Type, j.Groups[0].Reschedule = berthv1.Job_batch, &berthv1.ReschedulePolicy{Attempts: proto.Uint32(0)}
		for _, other := range after {
			j.DependsOn = append(j.DependsOn, &berthv1.Dependency{Job: other, Condition: condition})
		}
	})
}

func TestDependsOnConditions(t *testing.T) {
	for result, runs := range map[string]map[string]bool{
		"succeeded":   {"success": true, "failure": false, "completion": true},
		"failed":      {"success": false, "failure": true, "completion": true},
		"was stopped": {"success": false, "failure": true, "completion": true},
	} {
		t.Run(result, func(t *testing.T) {
			withNodes(t, 1, func(c *cluster) {
				c.register(stepJob("first", ""))
				for condition := range runs {
					c.register(stepJob(condition, condition, "first"))
				}
				c.settle(time.Second)
				for name := range runs {
					if reason := c.job(name).GetStatusReason(); len(c.allocs(name)) > 0 || reason != `waiting for job "first" to finish` {
						t.Fatalf("%s did not wait: %s", name, reason)
					}
				}
				if got := Rollout(c.store.View(), stepJob("new", "success", "first"), time.Now()); len(got) != 1 || got[0] != `waiting for job "first" to finish` {
					t.Errorf("the plan of a new job has the rollout %q", got)
				}
				switch first := c.allocs("first")[0]; result {
				case "succeeded":
					c.report(berthv1.Alloc_complete, first.GetId())
				case "failed":
					c.exitWith(first, 1)
				default:
					c.stop("first", false)
				}
				c.settle(time.Second)
				for name, want := range runs {
					if !want {
						c.wantDead(name, `not run, because job "first" `+result)
					} else if c.running(name) != 1 {
						t.Errorf("%s does not run: %s", name, c.job(name).GetStatusReason())
					}
				}
			})
		})
	}
}

func TestDependencyOutlivesCollection(t *testing.T) {
	withNodes(t, 1, func(c *cluster) {
		c.register(stepJob("a", ""))
		c.register(stepJob("b", ""))
		c.register(stepJob("both", "success", "a", "b"))
		for _, name := range []string{"a", "b"} {
			c.settle(time.Second)
			c.collectNow()
			if len(c.allocs("both")) > 0 {
				t.Fatalf("the job started before %s had finished", name)
			}
			c.report(berthv1.Alloc_complete, c.allocs(name)[0].GetId())
		}
		c.settle(time.Second)
		c.stop("a", true) // does not affect a job that has started
		c.settle(time.Second)
		if c.running("both") != 1 || c.job("a") != nil {
			t.Fatalf("want both running and a deleted: %s\n%s", c.job("both").GetStatusReason(), c.describe("both"))
		}
	})
}

func TestInvalidDependenciesAreRefused(t *testing.T) {
	withNodes(t, 0, func(c *cluster) {
		c.register(newJob("service", 1, 100))
		c.register(stepJob("a", ""))
		c.register(stepJob("b", "success", "a"))
		c.register(stepJob("c", "success", "a", "b"))
		for after, want := range map[string]string{
			"b": "the dependencies form a cycle: a -> b -> a", "c": "the dependencies form a cycle: a -> c -> a",
			"missing": `job "missing" not found in namespace "default"`, "service": `job "service" is a service job, so it never finishes`,
		} {
			job := stepJob("a", "success", after)
			job.Version = 2
			result, _ := c.apply(fsm.NewEntry(time.Now(), func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: job}}
			}))
			if result.Err == nil || problem.From(result.Err).Reason != want || c.job("a").GetVersion() != 1 {
				t.Errorf("after %s: got %v, want %s", after, result.Err, want)
			}
		}
	})
}

func TestArrayLimitsParallelismAndRerunsFailedIndexes(t *testing.T) {
	withNodes(t, 2, func(c *cluster) {
		job := stepJob("array", "")
		job.Groups[0].Count, job.Groups[0].MaxParallel = proto.Uint32(10), 3
		// run finishes one instance at a time, and returns how many it has finished.
		run := func(fails func(index uint32) bool) (finished int) {
			c.register(job)
			for c.settle(time.Second); c.job("array").GetStatus() != berthv1.Job_dead; c.settle(time.Second) {
				running := c.members("array")
				if len(running) == 0 || len(running) > 3 || finished < 1 && len(running) != 3 {
					t.Fatalf("%d instances run:\n%s", len(running), c.describe("array"))
				}
				if finished++; fails(running[0].GetIndex()) {
					c.exitWith(running[0], 1)
				} else {
					c.report(berthv1.Alloc_complete, running[0].GetId())
				}
			}
			return finished
		}
		if n := run(func(index uint32) bool { return index%3 == 0 }); n != 10 {
			t.Errorf("%d instances ran, want 10", n)
		}
		c.wantDead("array", "4 instances failed permanently")
		if n := run(func(index uint32) bool { return index%3 != 0 }); n != 4 {
			t.Errorf("%d instances ran again, want 4", n)
		}
		c.wantDead("array", berthv1.JobStatusComplete)
	})
}
