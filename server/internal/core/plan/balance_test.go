package plan

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/rebalancer"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// balanced is a cluster with a rebalancer. Its agents report a load of perAlloc for each allocation.
type balanced struct {
	*cluster
	usage    *telemetry.Store
	perAlloc uint32
	stop     func()
	// stuck keeps the agents from starting and stopping allocations.
	stuck bool
}

// withBalanced starts with four instances of web on n1, and an empty n2. Both nodes have 4 CPUs.
func withBalanced(t *testing.T, modify func(*berthv1.Job), test func(*balanced)) {
	synctest.Test(t, func(t *testing.T) {
		c := &balanced{cluster: newCluster(t), perAlloc: 900, stop: func() {}}
		c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: berthv1.FeatureLevel()}}})
		c.elect()
		defer func() { c.stop() }()
		c.node("n1", 4000, 4000)
		c.register(newJob("web", 4, 1000, modify))
		c.settle(time.Second)
		c.node("n2", 4000, 4000)
		test(c)
	})
}

// elect replaces the leader.
func (c *balanced) elect() {
	c.stop()
	ctx, cancel := context.WithCancel(context.Background())
	log := slog.New(slog.DiscardHandler)
	c.usage = telemetry.New()
	loop := New(Config{Store: c.store, Proposer: c.cluster, Logger: log, Telemetry: c.usage})
	var wg sync.WaitGroup
	wg.Go(func() { _ = loop.Run(ctx) })
	wg.Go(func() { rebalancer.New(nodeops.Ops{Store: c.store, Propose: c.Propose}, log).Run(ctx, loop) })
	c.loop, c.stop = loop, func() { cancel(); wg.Wait() }
}

func (c *balanced) setPolicy(p *berthv1.RebalancePolicy) {
	p.Cooldown, p.After, p.Interval = durationpb.New(time.Minute), durationpb.New(2*time.Minute), durationpb.New(10*time.Second)
	jobspec.ApplyDefaults(p)
	c.changePolicy(&berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(p), Finalizers: fleetkind.RebalancePolicy.Controllers}}})
}

func (c *balanced) changePolicy(change *berthv1.ResourceChanged) {
	change.Ref = fleetkind.RebalancePolicy.Ref("", "p")
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ResourceChanged{ResourceChanged: change}})
}

func (c *balanced) run(d time.Duration) {
	const step = 5 * time.Second
	for range d / step {
		pass(step)
		if !c.stuck {
			c.agents()
		}
		view := c.store.View()
		for n := range view.Nodes("") {
			report := &berthv1.UsageReport{NodeId: n.GetId(), Period: durationpb.New(step), Node: &berthv1.NodeSample{}}
			for a := range view.AllocsByNode(n.GetId()) {
				if a.GetStatus() == berthv1.Alloc_running {
					report.Node.CpuMilli += c.perAlloc
					report.Allocs = append(report.Allocs, &berthv1.AllocSample{AllocId: a.GetId(), CpuMilli: c.perAlloc})
				}
			}
			c.usage.Record(view, time.Now(), report)
		}
	}
}

// want checks the states of the stored moves, and that the status contains a text.
func (c *balanced) want(states, text string) {
	c.t.Helper()
	status := fleetkind.RebalanceStatus(c.store.View().Resource(fleetkind.RebalancePolicy.Ref("", "p")))
	var got []string
	for _, m := range status.GetMoves() {
		got = append(got, m.GetState().String())
	}
	if strings.Join(got, " ") != states || !strings.Contains(strings.Join(strings.Fields(status.String()), " "), text) {
		c.t.Fatalf("want the moves %q and %q in\n%v\n%s", states, text, status, c.describe("web"))
	}
	n1 := c.store.View().Node(nodeID("n1"))
	if held := slices.Contains(got, "moving"); held != (n1.GetHold() != nil) || held != (n1.GetEligibility() != berthv1.Node_eligible) {
		c.t.Fatalf("n1 has the hold %v and is %s", n1.GetHold(), n1.GetEligibility())
	}
}

func byLoad() *berthv1.RebalancePolicy {
	return &berthv1.RebalancePolicy{Goals: []string{berthv1.GoalLoad}, AllowRestart: true}
}

func TestPolicyRelievesASustainedLoad(t *testing.T) {
	withBalanced(t, func(*berthv1.Job) {}, func(c *balanced) {
		policy := byLoad()
		policy.AllowRestart = false
		c.setPolicy(policy)
		c.perAlloc = 100
		c.run(time.Minute)
		c.want("", "still being measured: 2")
		c.run(4 * time.Minute)
		c.perAlloc = 900
		c.run(time.Minute)
		c.want("", `"no move would help"`) // a brief peak
		c.run(3 * time.Minute)
		c.want("", "overloaded, but an allocation on the node would restart")

		policy.AllowRestart, policy.Exclude = true, []string{"default/web"}
		c.setPolicy(policy)
		c.run(time.Minute)
		c.want("", "the policy excludes a job")

		policy.Exclude, policy.DryRun = nil, true
		c.setPolicy(policy)
		c.run(time.Minute)
		entries := c.store.Revision()
		c.run(time.Minute)
		if c.want("proposed", "dry run"); c.store.Revision() != entries {
			t.Error("an unchanged proposal was written again")
		}

		policy.DryRun = false
		c.setPolicy(policy)
		c.run(20 * time.Minute)
		c.want("done", "n1 uses 90% of its CPU, above 80%; the move leaves it at 68% and n2 at 22%")
		c.wantRunning("web", 4)
	})
}

func TestPolicyRespectsTheDisruptionBudget(t *testing.T) {
	withBalanced(t, func(j *berthv1.Job) { j.Groups[0].Disruption = &berthv1.Disruption{MaxUnavailable: "0"} }, func(c *balanced) {
		c.setPolicy(byLoad())
		c.run(5 * time.Minute)
		c.want("", "a disruption budget protects")
	})
}

// A round has two moves of one job. The second waits for the first, and the round survives a leader change.
func TestPolicyRounds(t *testing.T) {
	for name, test := range map[string]func(*balanced){
		"leader change": func(c *balanced) {
			c.elect()
			c.stuck = false
			c.run(time.Minute)
			c.want("done done", "the budget is spent")
			if n := len(c.allocs("web")); n != 6 {
				c.t.Errorf("%d allocations:\n%s", n, c.describe("web"))
			}
		},
		"timeout": func(c *balanced) {
			c.run(31 * time.Minute)
			c.want("failed cancelled", "did not finish within 30m0s")
		},
		"paused": func(c *balanced) {
			c.setPolicy(&berthv1.RebalancePolicy{Goals: []string{berthv1.GoalLoad}, Paused: true})
			c.stuck = false
			c.run(time.Minute)
			c.want("done cancelled", "the policy was changed")
		},
		"deleted": func(c *balanced) {
			c.changePolicy(&berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
			c.run(time.Minute)
			c.want("", "")
		},
		"cordoned by an operator": func(c *balanced) {
			c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{nodeID("n1")}, Eligibility: berthv1.Node_ineligible.Enum()}}})
			c.stuck = false
			c.run(time.Minute)
			if n := c.store.View().Node(nodeID("n1")); n.GetHold() != nil || n.GetEligibility() != berthv1.Node_ineligible || len(c.allocs("web")) != 5 {
				c.t.Errorf("%v\n%s", n, c.describe("web"))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBalanced(t, func(*berthv1.Job) {}, func(c *balanced) {
				policy := byLoad()
				policy.CpuPercent, policy.MarginPercent, policy.MaxMoves = 60, 10, 2
				c.setPolicy(policy)
				c.stuck = true
				c.run(3 * time.Minute)
				c.want("moving pending", "moves left in this round: 2")
				test(c)
			})
		})
	}
}
