package margin

import (
	"context"
	"maps"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// reuseFactor is the ratio of the time for which a result is reused to the time that computing it took.
	reuseFactor = 20
	// minCreditLife is the shortest time for which credit lasts while no node changes.
	minCreditLife = time.Second
	// strideFactor is the growth of a shape's credit from one simulation to the next, up to maxCredit instances.
	strideFactor, maxCredit = 8, 512
	// Simulations for warnings take at most 1/warningShare of the time, averaged over warningWindow.
	warningShare, warningWindow = 10, 5 * time.Second
	// promiseLife bounds the time between the admission of a change and its commit.
	promiseLife = time.Minute
	// maxKept is the size above which a map that only saves time is emptied.
	maxKept = 256
)

// ledger checks changes one at a time, each against the state and the changes that were admitted before it.
//
// In a burst of similar jobs, one simulation covers many: it includes stand-ins for the jobs that may follow, and
// those jobs then draw on that credit.
type ledger struct {
	mu sync.Mutex
	// promises are the admitted changes that the state may not show yet.
	promises map[promiseKey]promise
	// credits are by shape. They last until expires, and while the nodes have the revision nodes.
	credits map[string]*credit
	expires time.Time
	nodes   uint64
	// floors are by pool.
	floors map[string]floor
	// resumes is when the next simulation for a warning may start.
	resumes time.Time
}

type promiseKey struct{ namespace, job, start string }

type promise struct {
	change
	// done is closed when the request ends, with or without a commit.
	done    <-chan struct{}
	expires time.Time
	// revision is that of the state in which the change was admitted.
	revision uint64
}

// credit is what the latest simulation found for a shape.
type credit struct {
	standIn *berthv1.Job
	// left is the number of further jobs that do no harm, and stride the number that the next simulation tries.
	left, stride int
	// harm, if set, is the answer until harmExpires.
	harm        *harm
	harmExpires time.Time
}

// check returns the harm of a change, or nil. It records a change that is not refused.
func (l *ledger) check(ctx context.Context, c change) (h *harm, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	view := l.refresh(c)
	var lowest uint32
	if isBatch(c.job) {
		if lowest = l.floorOf(view, c); yields(c.job, lowest) {
			return nil, nil
		}
	}
	shape := shapeOf(c, view.Job(c.job.GetNamespace(), c.job.GetName()))
	known := l.credits[shape]
	switch now := time.Now(); {
	case known != nil && known.left > 0:
		if !c.dryRun {
			known.left--
		}
	case known != nil && now.Before(known.harmExpires):
		h = known.harm
	case !c.refusable && now.Before(l.resumes): // berth health reports a margin that is lost meanwhile
	default:
		if h, err = l.simulate(ctx, view, c, shape); h != nil {
			h.floor = lowest
		}
	}
	if err == nil && !c.dryRun && (h == nil || !h.refused) {
		key := promiseKey{c.job.GetNamespace(), c.job.GetName(), c.start}
		l.promises[key] = promise{c, ctx.Done(), time.Now().Add(promiseLife), view.Revision()}
		if !isBatch(c.job) {
			clear(l.floors)
		}
	}
	return h, err
}

// refresh drops what is outdated, and returns a state that has the effects of all dropped promises.
func (l *ledger) refresh(c change) *state.View {
	if l.promises == nil {
		l.promises, l.credits, l.floors = map[promiseKey]promise{}, map[string]*credit{}, map[string]floor{}
	}
	now := time.Now()
	maps.DeleteFunc(l.promises, func(_ promiseKey, p promise) bool {
		select {
		case <-p.done:
			return true
		default:
			return now.After(p.expires)
		}
	})
	view := c.view()
	maps.DeleteFunc(l.promises, func(key promiseKey, p promise) bool { // a controller's context outlives its changes
		stored := view.Job(key.namespace, key.job)
		if p.start != "" {
			return !view.Alloc(p.start).PoweredOff()
		}
		return stored.GetSpecRevision() > p.revision || stored.GetModifyRevision() > p.revision && !grows(stored, p.job)
	})
	nodes := rpc.LatestRevision(view, []state.Topic{{Table: state.TableNodes}})
	if now.After(l.expires) || nodes != l.nodes || len(l.credits) > maxKept {
		clear(l.credits)
	}
	l.nodes = nodes
	return view
}

// simulate checks a change, if possible together with all credit and some more for its shape.
func (l *ledger) simulate(ctx context.Context, view *state.View, c change, shape string) (*harm, error) {
	start, next := time.Now(), &credit{stride: strideFactor}
	if known := l.credits[shape]; known != nil && known.harm == nil {
		next.left = min(known.stride, maxCredit/max(instancesOf(c.job), 1))
		next.standIn, next.stride = standIn(c.job), min(known.stride*strideFactor, maxCredit)
	}
	if shape != "" {
		l.credits[shape] = next
	}
	base, standIns := l.unwritten(view, c), l.standIns()
	h, err := judge(ctx, view, base, c, standIns)
	if (h != nil || err != nil) && len(standIns) > 0 {
		for _, other := range l.credits {
			other.left, other.stride = 0, strideFactor
		}
		h, err = judge(ctx, view, base, c, nil)
	}
	now, cost := time.Now(), time.Since(start)
	if l.expires = now.Add(max(minCreditLife, reuseFactor*cost)); h != nil {
		next.harm, next.harmExpires = h, now.Add(reuseFactor*cost)
	}
	if earliest := start.Add(-warningWindow); l.resumes.Before(earliest) {
		l.resumes = earliest
	}
	l.resumes = l.resumes.Add(warningShare * cost)
	return h, err
}
