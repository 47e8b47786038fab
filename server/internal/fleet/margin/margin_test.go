package margin

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
)

// Three hosts of four cores survive a failure with eight instances of one core.
func TestAdmit(t *testing.T) {
	type edit = func(*feature.Submission)
	autoscale, restore := func(s *feature.Submission) { s.Op = feature.OpAutoscale }, func(s *feature.Submission) { s.Restores = true }
	held := func(job *berthv1.Job) { job.Held = true }
	for _, test := range []struct {
		name           string
		running        uint32
		job            *berthv1.Job
		edits          []edit
		warns, refuses string
	}{
		{"the last instance that fits", 7, newJob("new", 1, 1000), nil, "ok", "ok"},
		{"one more", 8, newJob("new", 1, 1000), nil, "warned", "refused"},
		{"a higher count", 8, newJob("secret", 9, 1000), nil, "warned", "refused"},
		{"larger instances", 8, newJob("secret", 8, 1300), nil, "warned", "refused"},
		{"no change without a margin", 10, newJob("secret", 10, 1000), nil, "ok", "ok"},
		{"a lower count without a margin", 10, newJob("secret", 9, 1000), nil, "ok", "ok"},
		{"smaller instances without a margin", 10, newJob("secret", 10, 900), nil, "ok", "ok"},
		{"growth without a margin", 10, newJob("new", 1, 1000), nil, "warned", "refused"},
		{"a job that no other host may run", 2, newJob("new", 1, 1000, pinned), nil, "ok", "ok"},
		{"a pinned job that takes the margin", 8, newJob("new", 1, 1000, pinned), nil, "warned", "refused"},
		{"a job that would start later", 2, newJob("new", 1, 5000), nil, "ok", "refused: the work cannot start now"},
		{"a batch job that can be preempted", 8, newJob("new", 100, 1000, batchAt(49)), nil, "ok", "ok"},
		{"a batch job that cannot", 8, newJob("new", 1, 1000, batchAt(50)), nil, "ok", "refused"},
		{"a held batch job", 8, newJob("new", 1, 1000, batchAt(50), held), nil, "ok", "refused"},
		{"a batch job within the margin", 7, newJob("new", 1, 1000, batchAt(50)), nil, "ok", "ok"},
		{"autoscaling", 8, newJob("secret", 9, 1000), []edit{autoscale}, "ok", "refused"},
		{"a restore", 8, newJob("new", 1, 1000), []edit{restore}, "warned", "warned"},
	} {
		for refuses, want := range map[bool]string{false: test.warns, true: test.refuses} {
			p := newPool(t, 3, 4, refuses)
			p.run(newJob("secret", test.running, 1000, func(job *berthv1.Job) { job.Affinities = avoid("h2") }))
			if got := p.admit(t.Context(), test.job, test.edits...); !strings.HasPrefix(got, want) || strings.Contains(got, "secret") {
				t.Errorf("%s, keep_failure_margin %t: %s; want %s", test.name, refuses, got, want)
			}
		}
	}
}

func avoid(host string) []*berthv1.Affinity {
	return []*berthv1.Affinity{{Attribute: "node.name", Operator: "=", Value: host, Weight: -100}}
}

func TestSingleHostHasNoMarginToLose(t *testing.T) {
	for _, refuses := range []bool{false, true} {
		if got := newPool(t, 1, 4, refuses).admit(t.Context(), newJob("web", 4, 1000)); got != "ok" {
			t.Errorf("keep_failure_margin %t: %s", refuses, got)
		}
	}
}

// No request commits, so only the ledger knows of the admitted jobs. The larger pool makes them draw on credit.
func TestConcurrentSubmissionsShareTheMargin(t *testing.T) {
	for _, hosts := range []int{3, 30} {
		synctest.Test(t, func(t *testing.T) {
			p := newPool(t, hosts, 4, true)
			ctx, end := context.WithCancel(t.Context())
			var admitted atomic.Int32
			var wg sync.WaitGroup
			for i := range 4*hosts + 2 {
				wg.Go(func() {
					if p.admit(ctx, newJob(fmt.Sprint("j", i), 1, 1000)) == "ok" {
						admitted.Add(1)
					}
				})
			}
			wg.Wait()
			if got, want := int(admitted.Load()), 4*(hosts-1); got != want {
				t.Errorf("%d hosts admit %d jobs, want %d", hosts, got, want)
			}
			end()
			if got := p.admit(t.Context(), newJob("after", 1, 1000)); got != "ok" {
				t.Errorf("after the requests have failed: %s", got)
			}
		})
	}
}

func TestWorkThatStartsLaterCounts(t *testing.T) {
	for name, add := range map[string]func(*pool){
		"a VM without a job": func(p *pool) {
			p.guard.Pending = func(*state.View) plan.Hypothesis { return plan.Hypothesis{Jobs: []*berthv1.Job{newJob("vm", 1, 1000)}} }
		},
		"a held job": func(p *pool) {
			p.update(func(tx *state.Tx) {
				putJob(tx, newJob("later", 1, 1000, batchAt(50), func(job *berthv1.Job) { job.Held = true }), berthv1.Job_pending)
			})
		},
		"a job that is not placed yet": func(p *pool) {
			p.update(func(tx *state.Tx) {
				putJob(tx, newJob("later", 1, 1000), berthv1.Job_pending)
				tx.PutEvaluation(&berthv1.Evaluation{Id: hostID(99), Namespace: "default", Job: "later", Status: berthv1.Evaluation_pending})
			})
		},
		"a rollout": func(p *pool) {
			p.update(func(tx *state.Tx) {
				putJob(tx, newJob("small", 1, 2000), berthv1.Job_running)
				tx.PutDeployment(&berthv1.Deployment{Id: hostID(99), Namespace: "default", Job: "small", JobVersion: 2})
			})
		},
	} {
		p := newPool(t, 3, 4, true)
		p.run(newJob("web", 6, 1000))
		p.run(newJob("small", 1, 1000))
		add(p)
		if got := p.admit(t.Context(), newJob("new", 1, 1000)); !strings.HasPrefix(got, "refused") {
			t.Errorf("with %s: %s", name, got)
		}
	}
}

// Whatever the estimates and the credit spare, an admitted job leaves every host's work a place to restart.
func TestSilentAdmissionKeepsTheMargin(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		hosts, refuses := rapid.IntRange(2, 6).Draw(r, "hosts"), rapid.Bool().Draw(r, "refuses")
		sizes := rapid.SliceOfN(rapid.SampledFrom([]uint32{500, 1000, 1000, 1000, 2000, 3000}), 5, 30).Draw(r, "sizes")
		var failure string
		synctest.Test(t, func(t *testing.T) {
			p := newPool(t, hosts, 4, refuses)
			for i, milli := range sizes {
				ctx, end := context.WithCancel(t.Context())
				job := newJob(fmt.Sprint("j", i), 1, milli)
				if p.admit(ctx, job) == "ok" {
					p.run(job)
				}
				end()
				check := plan.NewCheck(p.view(), time.Now())
				for _, n := range check.Hosts() {
					if o, err := check.Fail(t.Context(), n.GetId()); err != nil || o.LacksCapacity() {
						failure = fmt.Sprintf("after job %d, the loss of %s strands work (%v)", i, n.GetName(), err)
						return
					}
				}
			}
		})
		if failure != "" {
			r.Fatal(failure)
		}
	})
}
