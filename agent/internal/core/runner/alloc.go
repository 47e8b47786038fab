package runner

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/store"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// alloc is one allocation on this node.
type alloc struct {
	m     *Manager
	id    string
	tasks []*task // immutable
	hooks allocHooks

	mu           sync.Mutex
	cur          *berthv1.Alloc
	job          *berthv1.Job
	group        *berthv1.Group
	invalid      string // why the allocation cannot run
	panicked     bool   // it is failing because of a panic
	terminalOnly bool   // terminated before the store was rebuilt; nothing else is known
	states       map[string]*berthv1.TaskState
	// stopReason is the servers' reason for stopping the group, or empty.
	stopReason string
	// interrupted is the stopReason that cut a main task short. Unlike stopReason, it is stored.
	interrupted string
	drain       drainState
	monitor     monitor
	status      berthv1.Alloc_Status
	statusSince time.Time // time of the last status change
	lastReport  *berthv1.AllocStatusUpdate
	ending      chan struct{} // see nextEnd; nil without a waiter

	removed    bool           // the servers have deleted it
	collected  bool           // garbage-collected by the servers, not just unknown to them; guarded by Manager.mu
	reassigned *assignedAlloc // reassigned while it was being removed
	cleaned    bool           // cleanup has started
	launched   bool           // its goroutines were started; guarded by Manager.mu
	noFiles    bool           // terminated, with no files left on disk; guarded by Manager.mu

	handover *handoverStream // the latest migration control stream; guarded by mu
}

// assignedAlloc is an allocation and its job version, as the servers assigned them.
type assignedAlloc struct {
	alloc *berthv1.Alloc
	job   *berthv1.Job
}

// loadAlloc creates an allocation and its tasks from their stored state, which may be nil.
func loadAlloc(m *Manager, p assignedAlloc, stored *store.Content) *alloc {
	a := &alloc{m: m, id: p.alloc.GetId(), cur: p.alloc, job: p.job, states: map[string]*berthv1.TaskState{}, statusSince: time.Now()}
	a.group = p.job.GroupNamed(p.alloc.GetGroup())
	a.hooks.busy = make(chan struct{}, 1)
	if p.job == nil && p.alloc.Ended() {
		a.terminalOnly, a.status = true, p.alloc.GetStatus()
		return a
	}
	a.invalid = a.validate()
	if a.invalid != "" {
		return a
	}
	for _, def := range a.group.GetTasks() {
		t := newTask(a, def.GetName(), stored.Tasks[store.TaskKey{Alloc: a.id, Task: def.GetName()}])
		a.tasks = append(a.tasks, t)
		t.restoreImage()
		a.states[t.name] = proto.CloneOf(t.rec.State)
		a.interrupted = cmp.Or(a.interrupted, t.rec.Interrupted)
	}
	a.restoreHealth(stored.Health[a.id])
	a.status, _ = allocStatus(a.members())
	a.statusSince = statusTime(a.status, a.orderedStates())
	a.sendDirectives()
	return a
}

// statusTime derives the time of a recovered allocation's last status change.
func statusTime(status berthv1.Alloc_Status, states []*berthv1.TaskState) time.Time {
	var last time.Time
	for _, s := range states {
		at := s.GetStartTime()
		if status != berthv1.Alloc_running {
			at = s.GetFinishTime()
		}
		if at != nil && at.AsTime().After(last) {
			last = at.AsTime()
		}
	}
	if last.IsZero() || status == berthv1.Alloc_pending {
		return time.Now()
	}
	return last
}

// validate returns why an allocation cannot run, or "".
func (a *alloc) validate() string {
	switch {
	case a.job == nil:
		return fmt.Sprintf("the servers did not send version %d of the job %q", a.cur.GetJobVersion(), a.cur.GetJob())
	case a.group == nil:
		return fmt.Sprintf("version %d of the job %q has no group %q", a.cur.GetJobVersion(), a.cur.GetJob(), a.cur.GetGroup())
	case len(a.group.GetTasks()) == 0:
		return fmt.Sprintf("the group %q has no task", a.cur.GetGroup())
	}
	seen, mains := map[string]bool{}, 0
	for _, t := range a.group.GetTasks() {
		if roleOf(t) == roleMain {
			mains++
		}
		if err := checkName("task", t.GetName()); err != nil {
			return err.Error()
		}
		if seen[t.GetName()] {
			return fmt.Sprintf("the group %q has two tasks named %q", a.cur.GetGroup(), t.GetName())
		}
		seen[t.GetName()] = true
	}
	if mains == 0 {
		return fmt.Sprintf("the group %q has no main task", a.cur.GetGroup())
	}
	return ""
}

// wantsStop reports whether the servers want the allocation stopped.
func wantsStop(a *berthv1.Alloc) bool {
	return !a.Wanted() || a.GetStatus() == berthv1.Alloc_lost
}

// update applies a newer version of the allocation and its job in place.
func (a *alloc) update(p assignedAlloc) {
	old := a.spec("")
	before, changed := old.group, a.setAssignment(p)
	if old.alloc.GetPower().GetSequence() != p.alloc.GetPower().GetSequence() {
		a.interruptForPower()
	}
	if wantsStop(p.alloc) {
		// A lost allocation has already been replaced, so skip the shutdown delay.
		a.stop(stopReason(p.alloc), p.alloc.GetStatus() != berthv1.Alloc_lost)
		return
	}
	if changed {
		for _, t := range a.tasks {
			t.updateAndWake(func() { t.outdated, t.updateAt = true, time.Time{} })
			t.interruptIfChanged(before.TaskNamed(t.name))
		}
	}
}

// setAssignment stores a newer version of the allocation, and reports whether its grant or job
// version has changed.
func (a *alloc) setAssignment(p assignedAlloc) (changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	old := a.cur
	changed = !proto.Equal(old.GetAssignment(), p.alloc.GetAssignment()) || old.GetJobVersion() != p.alloc.GetJobVersion()
	a.cur = p.alloc
	if g := p.job.GroupNamed(p.alloc.GetGroup()); g != nil && hasTasks(g, a.tasks) {
		if t := &a.monitor.healthTracker; t.version == old.GetJobVersion() && g.SameHealth(a.group) && t.verdict != berthv1.Alloc_unhealthy {
			t.version = p.alloc.GetJobVersion() // the result still applies, but an instance that was too slow gets another chance
		}
		a.beginResize(g)
		a.job, a.group = p.job, g
	}
	if old.Dormant() != a.cur.Dormant() {
		a.sendDirectives()
	}
	if old.Reduced() && !a.cur.Reduced() {
		a.resetLiveness()
	}
	a.monitor.instances = nil
	a.syncChecks()
	if a.monitor.active && a.monitor.hasServices {
		a.reportIfChanged(false)
	}
	a.scheduleTick()
	return changed
}

// hasTasks reports whether a new version of the group still has all the given tasks.
func hasTasks(g *berthv1.Group, tasks []*task) bool {
	names := map[string]bool{}
	for _, t := range g.GetTasks() {
		names[t.GetName()] = true
	}
	for _, t := range tasks {
		if !names[t.name] {
			return false
		}
	}
	return true
}

// members returns the lifecycle view of the tasks, in the order of tasks.
func (a *alloc) members() []member {
	group := make([]member, len(a.tasks))
	for i, t := range a.tasks {
		def := a.group.TaskNamed(t.name)
		group[i] = member{role: roleOf(def), leader: def.GetLeader(), ordered: def.GetLifecycle().GetOrdered(), mesh: def.IsMeshSidecar(), state: a.states[t.name]}
		group[i].downSinceBoot, group[i].resting = t.downSinceBoot.Load(), a.cur.Dormant() && !def.CanStop()
	}
	if a.cur.GetIncoming() && len(group) > 0 {
		m := &group[a.migratingTask()]
		m.incoming = !m.ran() && !m.dead()
	}
	return group
}

func (a *alloc) orderedStates() []*berthv1.TaskState {
	var states []*berthv1.TaskState
	for _, t := range a.tasks {
		if st := a.states[t.name]; st != nil {
			states = append(states, st)
		}
	}
	return states
}

// spec returns the inputs from which a driver task is built.
func (a *alloc) spec(name string) *spec {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.specLocked(name)
}

// specLocked is spec with mu held. For name "", the result has no task.
func (a *alloc) specLocked(name string) *spec {
	return &spec{node: a.m.cfg.Node(), alloc: a.cur, job: a.job, group: a.group, task: a.group.TaskNamed(name), attached: a.attachment()}
}

func (a *alloc) taskSpec(name string) *berthv1.Task {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.group.TaskNamed(name)
}

func (a *alloc) restartPolicy(name string) restartPolicy {
	a.mu.Lock()
	defer a.mu.Unlock()
	return restartPolicyFor(a.job, a.group, a.group.TaskNamed(name))
}

// stopAfter returns how long the allocation may run without servers; 0 means indefinitely.
func (a *alloc) stopAfter() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.group.GetOnDisconnect().GetStopAfter().AsDuration()
}

func (a *alloc) find(name string) *task {
	for _, t := range a.tasks {
		if t.name == name {
			return t
		}
	}
	return nil
}
