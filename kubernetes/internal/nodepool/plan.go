package nodepool

import (
	"cmp"
	"maps"
	"slices"
)

// Worker is the observed state of a VM and its node.
type Worker struct {
	Name, Pool string
	// Outdated is set if the VM has another template than its pool, or a user wants it replaced.
	Outdated bool
	// Joined is set if the VM has a node.
	Joined, Ready, Draining bool
	// Deleting is set until the VM and its node are gone.
	Deleting bool
}

// Plan holds the next steps.
type Plan struct {
	// Create names a pool once for each new VM.
	Create []string
	// Drain names the worker to drain and then delete.
	Drain string
	// Delete names the workers to delete without a drain.
	Delete []string
	// Uncordon names the workers whose drain is no longer needed.
	Uncordon []string
	// Await names the workers that must become ready, or disappear.
	Await []string
}

// Done reports whether the workers match their pools and are ready.
func (p Plan) Done() bool {
	return p.Drain == "" && len(p.Create)+len(p.Delete)+len(p.Uncordon)+len(p.Await) == 0
}

// Next returns the steps toward the numbers of workers in counts. A pool has at most one worker more than its count.
// Workers are drained one at a time, and only while all that stay are ready.
func Next(counts map[string]int, workers []Worker) (plan Plan) {
	wanted := 0
	for count := range maps.Values(counts) {
		wanted += count
	}
	var leaving []Worker
	kept, total := map[string]int{}, map[string]int{}
	for _, w := range slices.SortedFunc(slices.Values(workers), byPreference) {
		total[w.Pool]++
		switch {
		case w.Deleting:
			plan.Await = append(plan.Await, w.Name)
		case !w.Outdated && kept[w.Pool] < counts[w.Pool]:
			kept[w.Pool]++
			if w.Draining {
				plan.Uncordon = append(plan.Uncordon, w.Name)
			} else if !w.Ready {
				plan.Await = append(plan.Await, w.Name)
			}
		case !w.Joined || wanted == 0: // without any worker, a disruption budget would block the drain
			plan.Delete = append(plan.Delete, w.Name)
		default:
			leaving = append(leaving, w)
		}
	}
	for _, pool := range slices.Sorted(maps.Keys(counts)) {
		missing := min(counts[pool]-kept[pool], counts[pool]+1-total[pool])
		plan.Create = append(plan.Create, slices.Repeat([]string{pool}, max(missing, 0))...)
	}
	if plan.Done() && len(leaving) > 0 {
		plan.Drain = leaving[len(leaving)-1].Name
		if i := slices.IndexFunc(leaving, func(w Worker) bool { return w.Draining }); i >= 0 {
			plan.Drain = leaving[i].Name
		}
	}
	return plan
}

// byPreference orders workers from the best to keep to the first to remove.
func byPreference(a, b Worker) int {
	rank := func(w Worker) int {
		switch {
		case !w.Joined:
			return 3
		case !w.Ready:
			return 2
		case w.Draining:
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Name, b.Name))
}
