package runner

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// update tells the driver what a running task may use from now on, and its config. What the
// servers have given it less of belongs to others from then on: a task that cannot be brought to
// its new limits while it runs is started again with them. Where only something else cannot be
// changed yet (a guest does not let go of a disk), it runs on, and that is tried again.
func (t *task) update(ctx context.Context, wakes uint64) error {
	t.mu.Lock()
	t.outdated = false
	t.mu.Unlock()
	d, err := t.driver()
	if err != nil {
		return nil
	}
	if err := t.hooks.update(ctx, d); err != nil {
		t.updateLater(err)
		return nil
	}
	dt, _ := t.build()
	words := limitWords(dt)
	if !t.takeCPUs(ctx, ownCPUs(words)) {
		t.mu.Lock()
		t.outdated = true
		t.mu.Unlock()
		return nil
	}
	changed := t.rec.Limits != "" && t.rec.Limits != words
	err = errors.New("its driver cannot do that")
	if u, can := drivers.As[drivers.Updater](d, drivers.CapUpdate); can {
		opCtx, release := t.interruptible(ctx, wakes, true)
		err = u.Update(opCtx, dt)
		interrupted := stoppedBy(opCtx, err)
		release()
		if ctx.Err() != nil || interrupted || problem.Is(err, problem.NotFound) {
			return nil // the agent ends, or the task is to stop, or has ended
		}
	} else if !changed {
		return nil
	}
	within := err == nil || problem.Is(err, problem.Conflict)
	switch {
	case changed && !within:
		t.rec.Restart = "its limits could not be changed while it ran"
		t.event("driver error", fmt.Sprintf("changing its limits from %s to %s failed, so it is started again: %v", t.rec.Limits, words, err))
	case err != nil:
		t.updateLater(err)
	default:
		t.succeeded()
	}
	if within {
		t.m.owners.has(t, ownCPUs(words)) // else it has them all until it has ended
	}
	if t.rec.Limits == words || !within && !changed {
		return nil // its shared CPUs may be others, or its config
	}
	if changed && within {
		t.event("limits changed", fmt.Sprintf("from %s to %s", t.rec.Limits, words))
	}
	t.rec.Limits = words
	return t.settle("limits changed")
}

// updateLater has the driver told once more in a while; until then it is waited for the task's end.
func (t *task) updateLater(why error) {
	d := min(retryMin<<min(t.failures, 10), retryMax)
	t.failures++
	t.mu.Lock()
	if !t.outdated { // else there is something newer to be told at once
		t.outdated, t.updateAt = true, time.Now().Add(d)
	}
	t.mu.Unlock()
	if words := why.Error(); words != t.saidWhy {
		t.saidWhy = words
		t.log.Warn("a running task could not be changed and is tried again", "error", why, "in", d)
		t.event("not changed", words+"; it is tried again")
		t.publish(false)
	}
}

// cpuWord is before each list of CPUs in limitWords' words.
const cpuWord = "CPUs "

// limitWords says what of a task's limits can change while it runs, in words that are the
// same for the same limits.
func limitWords(t *drivers.Task) string {
	var words []string
	var memory uint64
	for _, c := range t.Grant.GetCells() {
		memory += c.GetMemoryMib()
		if c.GetCpus() != "" {
			words = append(words, cpuWord+c.GetCpus())
		}
	}
	if n := t.Resources.GetCpuMilli(); n > 0 {
		words = append(words, fmt.Sprintf("%dm of CPU", n))
	}
	if memory == 0 {
		memory = t.Resources.GetMemoryMib()
	}
	words = append(words, fmt.Sprintf("%d MiB", memory))
	if most := t.Resources.GetMemoryMaxMib(); most > 0 {
		words = append(words, fmt.Sprintf("up to %d MiB", most))
	}
	for _, d := range t.Grant.GetDevices() {
		words = append(words, d.GetKind()+" "+d.GetId())
	}
	if n := t.Resources.GetPids(); n > 0 {
		words = append(words, fmt.Sprintf("%d processes", n))
	}
	return strings.Join(words, ", ")
}
