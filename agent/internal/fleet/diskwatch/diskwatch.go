// Package diskwatch protects the filesystem of the agent's data directory. It detects disk
// pressure and selects allocations to evict for exceeding their disk size. It deletes nothing.
// The agent runs one Watcher and connects it to the runner.
package diskwatch

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/berthd/berth/internal/delay"
)

const (
	// Period is the minimum time between two checks.
	Period = 5 * time.Second
	// The default free-space threshold is the smaller of these two.
	defaultMinFreePercent = 5
	defaultMinFreeBytes   = 2 << 30
)

// Alloc is a running allocation with a disk size.
type Alloc struct {
	ID, Dir    string
	LimitBytes uint64
	// Persistent is true if the allocation's data is kept after an eviction. Evicting it frees
	// little space.
	Persistent bool
}

// Watcher checks the disk periodically. Set the exported fields before calling Run.
type Watcher struct {
	// MinFreeBytes is the free space below which the disk is under pressure; 0 selects the default.
	MinFreeBytes uint64
	// Enforce evicts oversized allocations even without pressure.
	Enforce bool
	// Space returns the filesystem's free and total bytes.
	Space  func() (free, total uint64, err error)
	Allocs func() []Alloc
	// Evict stops an allocation. It must be idempotent.
	Evict func(id, reason string)
	// OnPressure is called when pressure starts or ends.
	OnPressure func(bool)
	Log        *slog.Logger

	pressure bool
	evicting string // allocation last evicted for pressure
}

// Run checks the disk until ctx is cancelled. It spends at most 10% of the time scanning.
func (w *Watcher) Run(ctx context.Context) {
	for {
		start := time.Now()
		w.check(ctx)
		if delay.Sleep(ctx, max(Period, 9*time.Since(start))) != nil {
			return
		}
	}
}

func (w *Watcher) check(ctx context.Context) {
	// Do not evict during the first period of pressure: garbage collection may free enough space.
	sustained := w.pressure
	w.updatePressure()
	switch {
	case w.Enforce:
		for _, a := range oversized(ctx, w.Allocs()) {
			w.evict(a, "evicted")
		}
	case sustained && w.pressure:
		w.evictWorst(ctx)
	}
}

func (w *Watcher) updatePressure() {
	free, total, err := w.Space()
	if err != nil {
		w.Log.Warn("cannot read the free disk space", "error", err)
		return
	}
	threshold := w.MinFreeBytes
	if threshold == 0 {
		threshold = min(total/100*defaultMinFreePercent, defaultMinFreeBytes)
	}
	switch {
	case !w.pressure && free < threshold:
		w.Log.Warn("disk pressure: the node accepts no new allocations", "free_mib", free>>20, "min_free_mib", threshold>>20)
	case w.pressure && free >= threshold+threshold/4: // the margin prevents flapping
		w.Log.Info("disk pressure has ended", "free_mib", free>>20)
	default:
		return
	}
	w.pressure = !w.pressure
	w.OnPressure(w.pressure)
}

// evictWorst evicts one allocation at a time, so that no more are stopped than necessary.
func (w *Watcher) evictWorst(ctx context.Context) {
	allocs := w.Allocs()
	if w.evicting != "" {
		if !slices.ContainsFunc(allocs, func(a Alloc) bool { return a.ID == w.evicting }) {
			w.evicting = "" // wait one period for its directory to be garbage-collected
		}
		return
	}
	if candidates := oversized(ctx, allocs); len(candidates) > 0 {
		w.evicting = candidates[0].ID
		w.evict(candidates[0], "evicted under disk pressure")
	}
}

func (w *Watcher) evict(a measured, cause string) {
	reason := fmt.Sprintf("%s: the group uses %d MiB of disk, but its size is %d MiB", cause, (a.used+1<<20-1)>>20, a.LimitBytes>>20)
	w.Log.Warn("evicting an allocation", "alloc", a.ID, "reason", reason)
	w.Evict(a.ID, reason)
}

type measured struct {
	Alloc
	used uint64
}

// oversized returns the allocations above their limit in eviction order: ephemeral before
// persistent, then by descending excess.
func oversized(ctx context.Context, allocs []Alloc) (over []measured) {
	for _, a := range allocs {
		if used, err := Usage(ctx, a.Dir); err == nil && used > a.LimitBytes {
			over = append(over, measured{a, used})
		}
	}
	slices.SortFunc(over, func(a, b measured) int {
		switch {
		case a.Persistent == b.Persistent:
			return cmp.Compare(b.used-b.LimitBytes, a.used-a.LimitBytes)
		case a.Persistent:
			return 1
		}
		return -1
	})
	return over
}
