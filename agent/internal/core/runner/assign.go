package runner

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Apply stores assignments from the session and then acts on them. It must not be called
// concurrently. After an error, nothing has changed and the session should reconnect.
func (m *Manager) Apply(as *berthv1.Assignments) error {
	change, err := m.diff(as)
	if err != nil {
		return err
	}
	storeErr := m.cfg.Store.Assign(change.stored)
	if storeErr != nil {
		m.log.Error("cannot store new assignments, so they are not started; running tasks are unaffected", "error", storeErr)
	}
	m.mu.Lock()
	for _, j := range as.GetJobs() {
		m.jobs[store.KeyOf(j)] = j
	}
	m.revision = as.GetResultsIn()
	var added []*alloc
	for _, p := range change.added {
		switch {
		case m.stopping:
		case storeErr != nil:
			m.refuse(p, storeErr)
		default:
			added = append(added, m.add(p))
		}
	}
	m.mu.Unlock()
	for _, p := range change.updated {
		m.update(p, as.GetComplete())
	}
	for _, id := range change.stored.Removed {
		m.remove(id, !as.GetComplete())
	}
	m.start(added)
	if as.GetComplete() {
		m.sweep()
	}
	return nil
}

// start runs newly added allocations. The shared CPU set must be up to date.
func (m *Manager) start(added []*alloc) {
	m.updateSharedCPUs()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range added {
		if m.ctx != nil {
			m.launch(a)
		}
	}
}

// assignmentChange is the effect of assignments on this node.
type assignmentChange struct {
	added, updated []assignedAlloc
	stored         store.Assignments
}

// diff computes a change without applying it.
func (m *Manager) diff(as *berthv1.Assignments) (*assignmentChange, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sent := map[store.JobKey]*berthv1.Job{}
	for _, j := range as.GetJobs() {
		sent[store.KeyOf(j)] = j
	}
	c := &assignmentChange{stored: store.Assignments{Revision: as.GetResultsIn(), Jobs: as.GetJobs()}}
	assigned := map[string]bool{}
	for _, def := range as.GetAllocs() {
		if err := checkName("alloc", def.GetId()); err != nil {
			return nil, err
		}
		assigned[def.GetId()] = true
		key := store.KeyFor(def)
		p := assignedAlloc{def, sent[key]}
		if p.job == nil {
			p.job = m.jobs[key]
		}
		if p.job == nil && !as.GetComplete() && !def.Ended() {
			return nil, problem.New(problem.Conflict, def.GetId(), "version %d of job %q was not sent with its allocation", key.Version, key.Name)
		}
		if _, ok := m.allocs[def.GetId()]; ok {
			c.updated = append(c.updated, p)
		} else {
			c.added = append(c.added, p)
		}
		c.stored.Allocs = append(c.stored.Allocs, def)
	}
	for id, a := range m.allocs {
		if as.GetComplete() && !assigned[id] && !a.removed {
			c.stored.Removed = append(c.stored.Removed, id)
		}
	}
	for _, id := range as.GetRemoved() {
		if m.allocs[id] != nil && !assigned[id] {
			c.stored.Removed = append(c.stored.Removed, id)
		}
	}
	if as.GetComplete() {
		for id := range m.refused {
			if !assigned[id] {
				delete(m.refused, id)
			}
		}
	}
	for _, id := range as.GetRemoved() {
		delete(m.refused, id)
	}
	return c, nil
}

// add registers a new allocation without starting it; mu is held.
func (m *Manager) add(p assignedAlloc) *alloc {
	delete(m.refused, p.alloc.GetId())
	a := newAlloc(m, p, &store.Content{})
	m.allocs[a.id] = a
	m.log.Info("alloc assigned", "alloc", a.id, "job", p.alloc.GetJob(), "group", p.alloc.GetGroup())
	return a
}

// refuse keeps an allocation that could not be stored for a retry, and reports it; mu is held.
func (m *Manager) refuse(p assignedAlloc, cause error) {
	id := p.alloc.GetId()
	_, reported := m.refused[id]
	m.refused[id] = p
	if !reported {
		m.cfg.Reporter.Report(&berthv1.AllocStatusUpdate{
			AllocId: id, Status: berthv1.Alloc_pending, StatusTime: timestamppb.Now(),
			StatusReason: "the node cannot accept the allocation yet: " + cause.Error(),
		}, true)
	}
	m.wakeHousekeeping()
}

// update applies a newer version of a known allocation.
func (m *Manager) update(p assignedAlloc, complete bool) {
	m.mu.Lock()
	a := m.allocs[p.alloc.GetId()]
	if a != nil && a.removed {
		a.reassigned = &p
		a = nil
	}
	m.mu.Unlock()
	if a == nil {
		return
	}
	_ = a.guard(func() {
		if p.alloc.GetJobVersion() != a.current().GetJobVersion() {
			a.trackDisks()
			defer a.trackDisks()
		}
		a.update(p)
		if complete && !a.terminalOnly {
			a.resendStatus(p.alloc)
		}
	})
}

func sameStates(a, b []*berthv1.TaskState) bool {
	return slices.EqualFunc(a, b, func(x, y *berthv1.TaskState) bool { return proto.Equal(x, y) })
}

// remove stops and then deletes an allocation that is no longer assigned to the node.
func (m *Manager) remove(id string, collected bool) {
	m.mu.Lock()
	a := m.allocs[id]
	if a == nil || a.removed {
		m.mu.Unlock()
		return
	}
	a.removed, a.collected = true, collected
	m.removing++
	if m.ctx != nil {
		m.wg.Go(func() { m.guard(a.maybeCleanUp) })
	}
	m.mu.Unlock()
	_ = a.guard(func() { a.stop("the allocation is no longer assigned to this node", false) })
}
