package virtual

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/inspect"
)

// invariants checks the invariants of deployments and drains of one group after each step. The
// group's count must not change meanwhile.
type invariants struct {
	k           *checker
	job, reader string // reader is a job whose template lists the service's instances
	count       int
	budget      int // instances that Berth itself may make unavailable
	// grace is how long an instance lost to a fault still counts as available. It is 0 without
	// host faults, when every unavailable instance is Berth's doing.
	grace time.Duration

	served   map[inspect.AllocID]time.Time // when each allocation last served
	wanted   map[inspect.AllocID]bool      // desired allocations in the newest state
	canary   map[inspect.AllocID]bool      // current or former canaries that were not promoted
	revision uint64
	listed   int // template lines read so far
}

func (k *checker) watch(job, reader string, count, budget int, grace time.Duration) *invariants {
	return &invariants{k: k, job: job, reader: reader, count: count, budget: budget, grace: grace,
		served: map[inspect.AllocID]time.Time{}, wanted: map[inspect.AllocID]bool{}, canary: map[inspect.AllocID]bool{}}
}

// check verifies the newest state on any server.
func (v *invariants) check() {
	v.k.c.t.Helper()
	v.k.check()
	var newest *inspect.View
	for _, s := range v.k.c.servers {
		if s.proc == nil {
			continue
		}
		if view := s.proc.Store().View(); newest == nil || view.Revision() > newest.Revision() {
			newest = view
		}
	}
	if newest.Revision() < v.revision {
		return // the server with the newest state is down
	}
	v.revision = newest.Revision()
	v.trackCanaries(newest)
	v.checkCanaryTraffic(newest)
	v.checkTemplates(newest)
	v.checkBudget(newest)
}

// trackCanaries tracks each canary until its deployment is promoted.
func (v *invariants) trackCanaries(view *inspect.View) {
	for a := range view.AllocRowsByJob("default", v.job) {
		switch d := view.DeploymentOf("default", v.job, a.JobVersion()); {
		case d.GroupNamed(a.Group()).GetPromoted():
			delete(v.canary, a.ID())
		case a.Canary():
			v.canary[a.ID()] = true
		}
	}
}

// checkCanaryTraffic checks that no unpromoted canary is ready, regardless of its deployment's
// outcome.
func (v *invariants) checkCanaryTraffic(view *inspect.View) {
	v.k.c.t.Helper()
	for i := range view.ServiceInstances("default", v.job) {
		if id, _ := inspect.ParseAllocID(i.GetAllocId()); i.GetReady() && v.canary[id] {
			v.k.c.t.Fatalf("revision %d: unpromoted canary %s is ready:\n%s", view.Revision(), i.GetAllocId(), v.k.c.describe())
		}
	}
}

// checkTemplates checks the same for the templates that agents render.
func (v *invariants) checkTemplates(view *inspect.View) {
	v.k.c.t.Helper()
	for a := range view.AllocsByJob("default", v.reader) {
		for _, h := range v.k.c.agents {
			text, err := os.ReadFile(filepath.Join(h.dir, "data", "allocs", a.GetId(), "tasks", "t", "instances"))
			if err != nil {
				continue
			}
			for line := range strings.Lines(string(text)) {
				v.listed++
				if id, ok := inspect.ParseAllocID(strings.TrimSpace(line)); !ok || v.canary[id] {
					v.k.c.t.Fatalf("%s lists the unpromoted canary %q:\n%s", h.name, line, v.k.c.describe())
				}
			}
		}
	}
}

// checkBudget checks the budget: whenever Berth stops a serving instance, enough others must have
// been available.
func (v *invariants) checkBudget(view *inspect.View) {
	v.k.c.t.Helper()
	now, took := time.Now(), uint64(0) // revision of the latest stop
	available, wanted := map[uint32]bool{}, map[inspect.AllocID]bool{}
	lost := map[uint32]uint64{} // revision at which an instance's node went down, since the last check
	for a := range view.AllocRowsByJob("default", v.job) {
		id := a.ID()
		if a.Wanted() {
			if a.Status() == berthv1.Alloc_running && a.Health() == berthv1.Alloc_healthy {
				v.served[id] = now
			}
			wanted[id] = true
			if at, ever := v.served[id]; ever && now.Sub(at) <= v.grace && !a.Canary() {
				available[a.Index()] = true
			}
			continue
		}
		switch served := now.Sub(v.served[id]); {
		case !v.wanted[id] || v.canary[id]: // a canary is an extra instance until it is promoted
		case !stoppedByOutage(a.Alloc()):
			if served < 2*time.Second {
				took = max(took, a.AssignRevision())
			}
		case served <= v.grace:
			lost[a.Index()] = a.AssignRevision()
		}
	}
	v.wanted = wanted
	for index, at := range lost {
		if at > took { // lost to a fault only after the stop
			available[index] = true
		}
	}
	if len(available) < v.count-v.budget && (took > 0 || v.grace == 0) {
		v.k.c.t.Fatalf("revision %d: %d of %d instances of %s are serving, with a budget of %d:\n%s", view.Revision(), len(available), v.count, v.job, v.budget, v.k.c.describe())
	}
}
