package virtual

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// recoveryTime covers the longest wait in a tightCluster: the turns of a mass outage, and then the wait for a node.
const recoveryTime = 150 * time.Second

// TestFailuresArePredicted predicts the loss of a host or a rack, causes it, and compares. The server is real, and the agents
// are scripted. Run one cluster with -run 'FailuresArePredicted/seed=7$'.
func TestFailuresArePredicted(t *testing.T) {
	clusters, counts := max(12, seeds(1000)), map[string]int{}
	for seed := range clusters {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &tightCluster{cluster: newCluster(t, 1, 0), rng: rand.New(rand.NewPCG(uint64(seed), 1))}
				defer c.close()
				c.populate()
				c.compareWithPrediction(counts)
			})
		})
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%5d %s", counts[name], name)
	}
	all := counts["clusters"]
	if wrong := counts["wrong: does not survive"]; 100*wrong >= max(all, 200) {
		t.Errorf(`%d of %d predictions were a wrong "does not survive"; the limit is 1%%`, wrong, all)
	}
	if least := min(counts["right: survives"], counts["right: does not survive"]); all >= 100 && least < all/4 {
		t.Errorf("one answer occurred in only %d of %d clusters, so the test checked too little", least, all)
	}
}

func (c *tightCluster) close() {
	for _, h := range c.hosts {
		h.crash()
		h.tasks.Wait()
	}
	c.cluster.close()
}

func (c *tightCluster) view() *inspect.View { return c.servers[0].proc.Store().View() }

// chooseFailure returns a host that has work, or all hosts of its rack.
func (c *tightCluster) chooseFailure() (hosts []*scriptedAgent, ids []string) {
	busy := slices.DeleteFunc(slices.Clone(c.hosts), func(h *scriptedAgent) bool {
		return !slices.ContainsFunc(slices.Collect(c.view().AllocsByNode(h.node.GetId())), simulator.Active)
	})
	first, wholeRack := oneOf(c.rng, busy...), c.percent(30)
	for _, h := range c.hosts {
		if h == first || wholeRack && h.node.GetAttributes()["meta.rack"] == first.node.GetAttributes()["meta.rack"] {
			hosts, ids = append(hosts, h), append(ids, h.node.GetId())
		}
	}
	return hosts, ids
}

// serving counts the running instances of each service, and those of each system job outside the failed nodes.
func serving(view *inspect.View, failed []string) map[string]int {
	counts := map[string]int{}
	for a := range view.Allocs("") {
		kind := view.Job(a.GetNamespace(), a.GetJob()).GetType()
		counted := kind == berthv1.Job_service || kind == berthv1.Job_system && !slices.Contains(failed, a.GetNodeId())
		if counted && a.Wanted() && a.GetStatus() == berthv1.Alloc_running && view.Node(a.GetNodeId()).GetStatus() == berthv1.Node_ready {
			counts[a.GetJob()]++
		}
	}
	return counts
}

func (c *tightCluster) compareWithPrediction(counts map[string]int) {
	hosts, ids := c.chooseFailure()
	before := c.view()
	predicted, err := inspect.PredictFailure(c.t.Context(), before, time.Now(), ids...)
	c.must(nil, err)
	for _, h := range hosts {
		h.crash()
	}
	time.Sleep(recoveryTime)
	for _, err := range inspect.Audit(c.view()) {
		c.t.Error(err)
	}
	missing, after := map[string]int{}, serving(c.view(), ids)
	for job, n := range serving(before, ids) {
		if after[job] < n {
			missing[job] = n - after[job]
		}
	}
	tally(counts, predicted, missing, len(ids) > 1)
	switch survives := predicted.Survives(); {
	case survives && len(missing) > 0:
		c.t.Errorf("the cluster was predicted to survive, but lacks %v\n%s", missing, c.report(before, predicted))
	case !survives && len(missing) == 0:
		c.t.Logf("the cluster was predicted not to survive, but did\n%s", c.report(before, predicted))
	}
}

func tally(counts map[string]int, predicted *simulator.Outcome, missing map[string]int, rack bool) {
	facts, casualties := map[string]bool{"clusters": true, "a rack failed": rack, "a mass outage": predicted.Slowed}, map[string]int{}
	for _, x := range predicted.Casualties {
		if x.Expected {
			casualties[x.Alloc.GetJob()]++
			facts["cause "+x.Cause.String()] = true
		}
		facts["survives by preemption"] = facts["survives by preemption"] || x.PreemptedBy != "" && predicted.Survives()
	}
	verdict := map[bool]string{true: "survives", false: "does not survive"}[predicted.Survives()]
	facts["right: "+verdict], facts["wrong: "+verdict] = predicted.Survives() == (len(missing) == 0), predicted.Survives() != (len(missing) == 0)
	facts["the same number of casualties in every job"] = maps.Equal(casualties, missing)
	for name, holds := range facts {
		if holds {
			counts[name]++
		}
	}
}

func (c *tightCluster) report(before *inspect.View, predicted *simulator.Outcome) string {
	lines := []string{fmt.Sprint(before.SchedulerConfig(), " ", before.Namespace("team").GetQuota())}
	for _, r := range predicted.Restarts {
		lines = append(lines, fmt.Sprintf("predicted: %s moves from %s to %s after %s", r.Alloc.Name(), r.Previous.GetNodeName(), r.Alloc.GetNodeName(), r.After))
	}
	for _, x := range predicted.Casualties {
		lines = append(lines, fmt.Sprintf("predicted: %s on %s: %s %s", x.Alloc.Name(), x.Alloc.GetNodeName(), x.Detail, x.PreemptedBy))
	}
	for a := range c.view().Allocs("") {
		if old := before.Alloc(a.GetId()); old.GetStatus() != a.GetStatus() || old == nil {
			lines = append(lines, fmt.Sprintf("happened: %s on %s, created at %s, is %s: %s",
				a.Name(), a.GetNodeName(), a.GetCreateTime().AsTime().Format("04:05.0"), a.GetStatus(), a.GetDesiredReason()))
		}
	}
	slices.Sort(lines)
	return strings.Join(append(lines, c.specs...), "\n")
}
