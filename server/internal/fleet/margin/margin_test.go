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

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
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
		{"best-effort work that would wait", 8, newJob("new", 1, 5000, bestEffort), nil, "ok", "ok"},
		{"too many instances to check", 1, newJob("new", 1_000_000, 1000), nil, "warned: cannot check", "refused: cannot check"},
		{"a long queue that can be preempted", 1, newJob("new", 1_000_000, 1000, batchAt(49)), nil, "ok", "ok"},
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

func TestBatchJobNeedsTheMarginOnceLimitsForbidPreemption(t *testing.T) {
	p := newPool(t, 3, 4, true)
	p.run(newJob("web", 8, 1000))
	p.update(func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: securitykind.Limits.Name, Namespace: "default", Name: "default", Spec: resource.Encode(&berthv1.Limits{Preempt: new(false)})})
	})
	if got := p.admit(t.Context(), newJob("new", 1, 1000, batchAt(10))); !strings.HasPrefix(got, "refused") {
		t.Errorf("a batch job that no service may preempt: %s", got)
	}
}

func bestEffort(job *berthv1.Job) { job.Groups[0].BestEffort = true }

func TestGrows(t *testing.T) {
	type edit = func(*berthv1.Job)
	same := func(*berthv1.Job) {}
	priority := func(p uint32) edit { return func(job *berthv1.Job) { job.Priority = p } }
	serial := func(job *berthv1.Job) { job.Groups[0].MaxParallel = 1 }
	budget := func(job *berthv1.Job) { job.Groups[0].Disruption = &berthv1.Disruption{} }
	confined := func(job *berthv1.Job) {
		job.Groups[0].Tasks[0].Constraints = []*berthv1.Constraint{{Attribute: "node.name", Operator: "!=", Value: "h2"}}
	}
	resting := func(job *berthv1.Job) {
		job.Groups[0].TimeShare = &berthv1.TimeShareMembership{Side: "night", Turn: &berthv1.TimeShareTurn{Side: "day"}}
	}
	for name, test := range map[string]struct {
		both, before, after edit
		want                bool
	}{
		"no longer best-effort":          {same, bestEffort, same, true},
		"a service's lower priority":     {same, same, priority(10), true},
		"a service's higher priority":    {same, same, priority(90), false},
		"no preemption":                  {same, same, func(job *berthv1.Job) { job.Preempt = new(false) }, true},
		"a task's constraint":            {same, same, confined, true},
		"more batch work at once":        {batchAt(50), serial, same, true},
		"a batch job's budget":           {batchAt(10), same, budget, true},
		"a resting job, submitted again": {same, resting, same, false},
	} {
		if got := grows(newJob("j", 4, 1000, test.both, test.before), newJob("j", 4, 1000, test.both, test.after)); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func (p *pool) editHosts(first, end int, edit func(*berthv1.Node)) {
	p.update(func(tx *state.Tx) {
		for i := first; i < end; i++ {
			n := proto.CloneOf(tx.Node(hostID(i)))
			edit(n)
			tx.PutNode(n)
		}
	})
}

func TestSleepingHostsCount(t *testing.T) {
	for phase, want := range map[berthv1.HostPower_Phase]string{berthv1.HostPower_off: "ok", berthv1.HostPower_failed: "refused"} {
		p := newPool(t, 3, 4, true)
		p.editHosts(2, 3, func(n *berthv1.Node) {
			n.Status, n.Eligibility, n.Hold = berthv1.Node_asleep, berthv1.Node_ineligible, &berthv1.NodeHold{Parked: true, Power: &berthv1.HostPower{Phase: phase}}
		})
		p.run(newJob("web", 4, 1000))
		if got := p.admit(t.Context(), newJob("new", 4, 1000)); !strings.HasPrefix(got, want) {
			t.Errorf("with a host whose power is %s: %s", phase, got)
		}
	}
}

// Each pool has ample free capacity, but only on hosts that the work cannot use.
func TestALoneChangeAlwaysWarns(t *testing.T) {
	firstTwo := func(job *berthv1.Job) {
		job.Constraints = []*berthv1.Constraint{{Attribute: "meta.ssd", Operator: "is_set"}}
	}
	for name, fill := range map[string]func(*pool){
		"only two hosts have the driver": func(p *pool) {
			p.editHosts(2, 150, func(n *berthv1.Node) { n.Drivers = nil })
			p.run(newJob("web", 4, 1000))
		},
		"the work that loses its margin has a constraint": func(p *pool) {
			p.editHosts(0, 2, func(n *berthv1.Node) { n.Meta = map[string]string{"ssd": "yes"} })
			p.run(newJob("web", 4, 1000, firstTwo))
		},
	} {
		p := newPool(t, 150, 4, false)
		fill(p)
		near := func(job *berthv1.Job) {
			job.Affinities = []*berthv1.Affinity{{Attribute: "meta.ssd", Operator: "is_set", Weight: 100}}
		}
		if got := p.admit(t.Context(), newJob("new", 1, 1000, near)); !strings.HasPrefix(got, "warned: with this change") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestARehearsalCountsItsEarlierJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, rehearsal := newPool(t, 2, 4, false), &feature.Rehearsal{Memo: map[proto.Message]any{}}
		for i, want := range []string{"ok", "ok", "warned"} {
			job := newJob(fmt.Sprint("j", i), 1, 1500)
			if got := p.admit(t.Context(), job, func(s *feature.Submission) { s.DryRun, s.Rehearsal = true, rehearsal }); !strings.HasPrefix(got, want) {
				t.Errorf("job %d: %s", i, got)
			}
			p.update(func(tx *state.Tx) {
				putJob(tx, job, berthv1.Job_pending)
				tx.PutEvaluation(&berthv1.Evaluation{Id: hostID(90 + i), Namespace: "default", Job: job.GetName(), Status: berthv1.Evaluation_pending})
			})
		}
	})
}

func TestRepeatedRefusalsArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, simulations := newPool(t, 3, 4, true), 0
		p.run(newJob("web", 8, 1000))
		p.guard.Pending = func(*state.View) plan.Hypothesis {
			simulations++
			time.Sleep(time.Second)
			return plan.Hypothesis{}
		}
		for start := time.Now(); time.Since(start) < 100*time.Second; time.Sleep(time.Second) {
			if got := p.admit(t.Context(), newJob("web", 9, 1000), func(s *feature.Submission) { s.Op = feature.OpAutoscale }); !strings.HasPrefix(got, "refused") {
				t.Fatal(got)
			}
		}
		if simulations < 5 || simulations > 12 {
			t.Errorf("%d simulations of 1 s in 100 s", simulations)
		}
	})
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
