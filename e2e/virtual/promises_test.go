package virtual

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// promises checks the invariants of deployments and drains of one group after each step. The
// group's count must not change meanwhile.
type promises struct {
	k          *checker
	job, reads string // reads is a job whose template lists the service's instances
	count      int
	budget     int // instances that Berth itself may make unavailable
	// grace is how long an instance lost to a fault still counts as available. It is 0 without
	// host faults, when every unavailable instance is Berth's doing.
	grace time.Duration

	served map[state.AllocID]time.Time // when each allocation last served
	wanted map[state.AllocID]bool      // desired allocations in the newest state
	canary map[state.AllocID]bool      // current or former canaries that were not promoted
	top    uint64
	listed int // template lines read so far
}

func (k *checker) watch(job, reads string, count, budget int, grace time.Duration) *promises {
	return &promises{k: k, job: job, reads: reads, count: count, budget: budget, grace: grace,
		served: map[state.AllocID]time.Time{}, wanted: map[state.AllocID]bool{}, canary: map[state.AllocID]bool{}}
}

// check verifies the newest state on any server.
func (p *promises) check() {
	p.k.c.t.Helper()
	p.k.check()
	var newest *state.View
	for _, s := range p.k.c.servers {
		if s.proc == nil {
			continue
		}
		if view := s.proc.Store().View(); newest == nil || view.Revision() > newest.Revision() {
			newest = view
		}
	}
	if newest.Revision() < p.top {
		return // the server with the newest state is down
	}
	p.top = newest.Revision()
	p.canaries(newest)
	p.traffic(newest)
	p.lists(newest)
	p.enough(newest)
}

// canaries tracks each canary until its deployment is promoted.
func (p *promises) canaries(view *state.View) {
	for a := range view.AllocRowsByJob("default", p.job) {
		switch d := view.DeploymentOf("default", p.job, a.JobVersion()); {
		case d.GroupNamed(a.Group()).GetPromoted():
			delete(p.canary, a.ID())
		case a.Canary():
			p.canary[a.ID()] = true
		}
	}
}

// traffic checks that no unpromoted canary is ready, regardless of its deployment's outcome.
func (p *promises) traffic(view *state.View) {
	p.k.c.t.Helper()
	for i := range view.ServiceInstances("default", p.job) {
		if id, _ := state.ParseAllocID(i.GetAllocId()); i.GetReady() && p.canary[id] {
			p.k.c.t.Fatalf("revision %d: unpromoted canary %s is ready:\n%s", view.Revision(), i.GetAllocId(), p.k.c.describe())
		}
	}
}

// lists checks the same for the templates that agents render.
func (p *promises) lists(view *state.View) {
	p.k.c.t.Helper()
	for a := range view.AllocsByJob("default", p.reads) {
		for _, h := range p.k.c.agents {
			text, err := os.ReadFile(filepath.Join(h.dir, "data", "allocs", a.GetId(), "tasks", "t", "instances"))
			if err != nil {
				continue
			}
			for line := range strings.Lines(string(text)) {
				p.listed++
				if id, ok := state.ParseAllocID(strings.TrimSpace(line)); !ok || p.canary[id] {
					p.k.c.t.Fatalf("%s lists the unpromoted canary %q:\n%s", h.name, line, p.k.c.describe())
				}
			}
		}
	}
}

// enough checks the budget: whenever Berth stops a serving instance, enough others must have been
// available.
func (p *promises) enough(view *state.View) {
	p.k.c.t.Helper()
	now, took := time.Now(), uint64(0) // revision of the latest stop
	there, wanted := map[uint32]bool{}, map[state.AllocID]bool{}
	lost := map[uint32]uint64{} // revision at which an instance's node went down, since the last check
	for a := range view.AllocRowsByJob("default", p.job) {
		id := a.ID()
		if a.Wanted() {
			if a.Status() == berthv1.Alloc_running && a.Health() == berthv1.Alloc_healthy {
				p.served[id] = now
			}
			wanted[id] = true
			if at, ever := p.served[id]; ever && now.Sub(at) <= p.grace && !a.Canary() {
				there[a.Index()] = true
			}
			continue
		}
		switch served := now.Sub(p.served[id]); {
		case !p.wanted[id] || p.canary[id]: // a canary is an extra instance until it is promoted
		case a.Alloc().GetDesiredReason() != "its node is down":
			if served < 2*time.Second {
				took = max(took, a.AssignRevision())
			}
		case served <= p.grace:
			lost[a.Index()] = a.AssignRevision()
		}
	}
	p.wanted = wanted
	for index, at := range lost {
		there[index] = there[index] || at > took // lost to a fault only after the stop
	}
	if len(there) < p.count-p.budget && (took > 0 || p.grace == 0) {
		p.k.c.t.Fatalf("revision %d: %d of %d instances of %s are serving, with a budget of %d:\n%s", view.Revision(), len(there), p.count, p.job, p.budget, p.k.c.describe())
	}
}
