package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// compileGroup compiles a group for placement, with the rendezvous port if ranked is set. An
// external scheduler writes its own grants, so its jobs get only the ports that they declare.
func compileGroup(view *state.View, spec *berthv1.Job, group *berthv1.Group, ranked bool) (*scheduler.Group, error) {
	if ranked && !IsExternal(spec) {
		group = spec.WithRendezvousPort(group)
	}
	pool := vmPolicy(view, spec, group)
	return scheduler.CompileWith(spec, group, scheduler.Options{
		Physical: physicalNetworks(view, spec.GetNamespace(), group), VMCPURatio: pool.GetVmCpuRatio(), VMMemoryRatio: pool.GetVmMemoryRatio(),
	})
}

// relaxLocality wraps a compiler, so that a gang stops waiting for its locality once the job has waited long enough.
func (l *Loop) relaxLocality(j *job, now time.Time, compile func(*reconcile.Ask) (*scheduler.Group, error)) func(*reconcile.Ask) (*scheduler.Group, error) {
	return func(a *reconcile.Ask) (*scheduler.Group, error) {
		g, err := compile(a)
		if err != nil || !l.fleet.MayRelax(g) {
			return g, err
		}
		since := now
		if j.seq != 0 && !j.deferred {
			since = j.queueTime
		}
		if end := since.Add(g.LocalityWait()); now.Before(end) {
			l.schedule(j, end, berthv1.Evaluation_timer)
			return g, nil
		}
		j.retry = true
		return g.Relaxed(), nil
	}
}
