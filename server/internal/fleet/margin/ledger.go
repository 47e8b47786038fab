package margin

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/rpc/fair"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
)

const (
	// reuseFactor is the ratio of the time for which a result is reused to the time that computing it took.
	reuseFactor = 20
	// minCreditLife is the shortest time for which credit lasts while no node changes.
	minCreditLife = time.Second
	// strideFactor is the growth of a shape's credit from one simulation to the next, up to maxCredit instances.
	strideFactor, maxCredit = 8, 512
	// Paced simulations take at most 1/pacedShare of the time, averaged over pacedWindow.
	pacedShare, pacedWindow = 10, 5 * time.Second
	// maxInstances limits the size of a job that is checked, and maxUnwritten that of the earlier work that is placed first.
	maxInstances, maxUnwritten = 20_000, 100_000
	// timeout limits a simulation, for which other changes wait.
	timeout = 20 * time.Second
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
	// resumes is when the next paced simulation may start, by change.pace.
	resumes map[string]time.Time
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
	if n := capacity.Instances(c.job); n > maxInstances {
		return nil, problem.New(problem.Exhausted, "", "cannot check the failure margin for a job with %d instances: the limit is %d", n, maxInstances).
			WithRemedy("split the job")
	}
	shape := shapeOf(view, c)
	known := l.credits[shape]
	switch now := time.Now(); {
	case known != nil && known.left > 0:
		if !c.dryRun {
			known.left--
		}
	case known != nil && now.Before(known.harmExpires):
		h = known.harm
	case !c.refusable && now.Before(l.resumes[c.pace()]): // berth health reports a margin that is lost meanwhile
	case c.repeats && now.Before(l.resumes[c.pace()]):
		err = problem.New(problem.Exhausted, "", "the failure margin of node pool %q has refused several changes; this one is tried again", poolName(c.job.GetNodePool()))
	default:
		if h, err = l.simulate(ctx, view, c, shape); h != nil {
			h.floor = lowest
		}
	}
	if err == nil && !c.dryRun && (h == nil || !h.refused || c.restores) {
		key := promiseKey{c.job.GetNamespace(), c.job.GetName(), c.start}
		l.promises[key] = promise{c, ctx.Done(), time.Now().Add(promiseLife), view.Revision()}
		if !isBatch(c.job) {
			clear(l.floors)
		}
	}
	return h, err
}

// pace returns the key of the time that limits a change's simulations. All warnings share one. The refusals that
// controllers repeat are limited by namespace, so that they delay no other project.
func (c change) pace() string {
	if c.refusable {
		return c.job.GetNamespace()
	}
	return ""
}

// refresh drops what is outdated, and returns a state that has the effects of all dropped promises.
func (l *ledger) refresh(c change) *state.View {
	if l.promises == nil {
		l.promises, l.credits, l.floors = map[promiseKey]promise{}, map[string]*credit{}, map[string]floor{}
		l.resumes = map[string]time.Time{}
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
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	start, next := time.Now(), &credit{stride: strideFactor}
	rested := start.Add(-pacedWindow)
	// Only a warning in a burst may skip hosts.
	allHosts := c.refusable || !l.resumes[c.pace()].After(rested)
	if known := l.credits[shape]; known != nil && known.harm == nil {
		next.left = min(known.stride, maxCredit/max(capacity.Instances(c.job), 1))
		next.standIn, next.stride = standIn(c.job), min(known.stride*strideFactor, maxCredit)
	}
	if shape != "" {
		l.credits[shape] = next
	}
	base, standIns := bounded(l.unwritten(view, c)), l.standIns()
	h, err := judge(ctx, view, base, c, standIns, allHosts)
	if (h != nil || err != nil) && len(standIns) > 0 {
		for _, other := range l.credits {
			other.left, other.stride = 0, strideFactor
		}
		h, err = judge(ctx, view, base, c, nil, allHosts)
	}
	now, cost := time.Now(), time.Since(start)
	if l.expires = now.Add(max(minCreditLife, reuseFactor*cost)); h != nil {
		next.harm, next.harmExpires = h, now.Add(reuseFactor*cost)
	}
	fair.FromContext(ctx).Charge(cost)
	if !c.refusable || c.repeats && (h != nil || err != nil) {
		l.resumes[c.pace()] = slices.MaxFunc([]time.Time{l.resumes[c.pace()], rested}, time.Time.Compare).Add(pacedShare * cost)
	}
	if err != nil { // it may name another project's job
		return nil, problem.New(problem.Unavailable, "", "cannot check the failure margin: the simulation has failed or taken over %v", timeout).
			WithRemedy("try again, or ask an operator to run berth capacity")
	}
	return h, nil
}
