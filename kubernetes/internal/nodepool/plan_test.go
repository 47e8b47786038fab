package nodepool

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"
)

func TestNext(t *testing.T) {
	ready := func(name string) Worker { return Worker{Name: name, Pool: "p", Joined: true, Ready: true} }
	old := func(w Worker) Worker { w.Outdated = true; return w }
	draining := func(w Worker) Worker { w.Draining = true; return w }
	silent := func(w Worker) Worker { w.Ready = false; return w }
	booting := Worker{Name: "new", Pool: "p"}
	for name, c := range map[string]struct {
		count   int
		workers []Worker
		want    Plan
	}{
		"done":                              {1, []Worker{ready("a")}, Plan{}},
		"a new pool starts concurrently":    {3, nil, Plan{Create: []string{"p", "p", "p"}}},
		"an upgrade adds one worker":        {2, []Worker{old(ready("a")), old(ready("b"))}, Plan{Create: []string{"p"}}},
		"and waits for it":                  {2, []Worker{old(ready("a")), old(ready("b")), booting}, Plan{Await: []string{"new"}}},
		"before it drains one":              {2, []Worker{old(ready("a")), old(ready("b")), ready("c")}, Plan{Drain: "b"}},
		"a silent worker goes first":        {2, []Worker{silent(old(ready("a"))), old(ready("b")), ready("c")}, Plan{Drain: "a"}},
		"unless a drain has begun":          {2, []Worker{silent(old(ready("a"))), draining(old(ready("b"))), ready("c")}, Plan{Drain: "b"}},
		"a failure pauses a drain":          {1, []Worker{draining(old(ready("a"))), silent(ready("b"))}, Plan{Await: []string{"b"}}},
		"silent workers are not replaced":   {2, []Worker{silent(ready("a")), silent(ready("b"))}, Plan{Await: []string{"a", "b"}}},
		"a rollback cancels a drain":        {1, []Worker{draining(ready("a")), old(ready("b"))}, Plan{Uncordon: []string{"a"}}},
		"and deletes a VM that never ran":   {1, []Worker{ready("a"), old(booting)}, Plan{Delete: []string{"new"}}},
		"the last workers are not drained":  {0, []Worker{ready("a")}, Plan{Delete: []string{"a"}}},
		"a deleted VM still has its quota":  {2, []Worker{ready("a"), old(ready("b")), {Name: "c", Pool: "p", Deleting: true}}, Plan{Await: []string{"c"}}},
		"a removed pool waits for the next": {1, []Worker{{Name: "a", Pool: "gone", Joined: true, Ready: true}}, Plan{Create: []string{"p"}}},
	} {
		if diff := cmp.Diff(c.want, Next(map[string]int{"p": c.count}, c.workers), cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

// From any state, the plan converges. No pool loses a ready worker that it needs, or grows by more than one beyond its count.
func TestNextConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		counts := map[string]int{"p": rapid.IntRange(0, 4).Draw(t, "p"), "q": rapid.IntRange(0, 4).Draw(t, "q")}
		var workers []Worker
		for i := range rapid.IntRange(0, 10).Draw(t, "workers") {
			workers = append(workers, Worker{
				Name: fmt.Sprint(i), Pool: rapid.SampledFrom([]string{"p", "q", "gone"}).Draw(t, "pool"), Outdated: rapid.Bool().Draw(t, "outdated"), Joined: true, Ready: true,
			})
		}
		census := func(pool string) (ready, all int) {
			for _, w := range workers {
				if w.Pool == pool {
					if all++; w.Ready && !w.Deleting && !w.Draining {
						ready++
					}
				}
			}
			return ready, all
		}
		initial := map[string]int{}
		for pool := range counts {
			initial[pool], _ = census(pool)
		}
		for step := 0; ; step++ {
			plan := Next(counts, workers)
			if plan.Done() {
				break
			} else if step > 200 {
				t.Fatalf("no convergence: %+v with %+v", plan, workers)
			}
			for i, pool := range plan.Create {
				workers = append(workers, Worker{Name: fmt.Sprint(step, "-", i), Pool: pool})
			}
			for i := range workers {
				if w := &workers[i]; slices.Contains(plan.Delete, w.Name) || w.Name == plan.Drain && w.Draining {
					w.Deleting = true
				} else if w.Name == plan.Drain {
					w.Draining = true
				}
			}
			if len(plan.Await) > 0 {
				name := rapid.SampledFrom(plan.Await).Draw(t, "finishes")
				i := slices.IndexFunc(workers, func(w Worker) bool { return w.Name == name })
				if workers[i].Joined, workers[i].Ready = true, true; workers[i].Deleting {
					workers = slices.Delete(workers, i, i+1)
				}
			}
			for pool, count := range counts {
				if ready, all := census(pool); ready < min(count, initial[pool]) || all > max(count+1, initial[pool]) {
					t.Fatalf("pool %s of %d has %d ready workers, and %d in all", pool, count, ready, all)
				}
			}
		}
		for _, pool := range []string{"p", "q", "gone"} {
			if ready, all := census(pool); ready != counts[pool] || all != ready || slices.ContainsFunc(workers, func(w Worker) bool { return w.Outdated }) {
				t.Fatalf("pool %s: %+v", pool, workers)
			}
		}
	})
}
