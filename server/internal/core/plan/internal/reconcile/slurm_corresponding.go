package reconcile

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// elementResult is the outcome of an array's element. A higher value overrides a lower one.
type elementResult uint8

const (
	elementUnfinished elementResult = iota
	elementFailed
	elementSucceeded
)

// awaitCorresponding takes the free indexes of a Slurm array whose aftercorr dependencies are not met. An element
// fails without running if its dependency has failed.
func (r *reconciler) awaitCorresponding(indexes *indexSet) {
	for _, d := range r.Job.GetDependsOn() {
		if !slurm.CorrespondsTo(r.Job, d.GetJob()) {
			continue
		}
		resultOf := r.elementResults(d.GetJob())
		for index, task := range r.Job.GetSlurm().GetOptions().GetArray() {
			switch result := resultOf(task); {
			case result == elementSucceeded || !indexes.take(uint32(index)):
			case result == elementFailed:
				r.failed++
			default:
				r.waiting++
				r.reason = fmt.Sprintf("waiting for elements of job %q to finish", d.GetJob())
			}
		}
	}
}

// elementResults returns the outcomes of another array by task ID. An ID that it lacks has the outcome of the whole array.
func (r *reconciler) elementResults(name string) func(task uint32) elementResult {
	other, results := r.OtherJob(name), map[uint32]elementResult{}
	for _, position := range other.GetSlurm().GetCancelled() {
		results[position] = elementFailed
	}
	for a := range r.OtherAllocs(name) {
		switch {
		case a.Wanted() && a.GetStatus() == berthv1.Alloc_complete:
			results[a.GetIndex()] = elementSucceeded
		case a.GetNextAlloc() == "" && (a.TimedOut() || a.Wanted() && a.GetStatus() == berthv1.Alloc_failed && !a.EvictedByNode()):
			results[a.GetIndex()] = max(results[a.GetIndex()], elementFailed)
		}
	}
	whole := elementUnfinished
	if other == nil || other.GetStopped() || other.Failed() {
		whole = elementFailed
	} else if other.GetStatus() == berthv1.Job_dead {
		whole = elementSucceeded
	}
	return func(task uint32) elementResult {
		if position, found := slices.BinarySearch(other.GetSlurm().GetOptions().GetArray(), task); found {
			return max(results[uint32(position)], whole)
		}
		return whole
	}
}
