package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/backuprules"
	"github.com/berthd/berth/server/internal/storage/lineage"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// backupsPerNode limits the concurrent scheduled backups from one node to one target.
	backupsPerNode = 2
	// vmPoll is how often a job with a backup schedule is checked for new VMs.
	vmPoll = time.Minute
	// readyPoll is how often a backup that is due and cannot start is checked.
	readyPoll = 5 * time.Second
	// The delay after a failure doubles from firstRetry to lastRetry.
	firstRetry, lastRetry = 2 * time.Second, 5 * time.Minute
)

// scheduleKey names a volume, or a job for its VMs.
type scheduleKey struct {
	kind string
	controller.Key
}

// scheduler starts the backups of volumes and VMs that are due. It never waits for one: each has its own goroutine,
// and queues only behind those of the same node and target.
type scheduler struct {
	*Service
	// node and backUp are Service.nodeOf and Service.backUpOnSchedule, except in tests.
	node   func(*state.View, subject) (id string, ready bool)
	backUp func(ctx context.Context, s subject, node string) error

	controller controller.Controller[scheduleKey]
	slots      slots
	running    sync.WaitGroup
	mu         sync.Mutex
	// attempts has the last attempt of each subject, by subject.id.
	attempts map[scheduleKey]map[string]attempt
}

type attempt struct {
	inFlight bool
	// A change of the policy ends the delay.
	policy *berthv1.BackupPolicy
	delay  time.Duration
	retry  time.Time
}

// RunBackups creates the scheduled backups until ctx is cancelled. The leader runs it in each term.
func (a *Service) RunBackups(ctx context.Context) {
	var listings sync.WaitGroup
	defer listings.Wait()
	listings.Go(func() { a.runListings(ctx) })
	(&scheduler{Service: a, node: a.nodeOf, backUp: a.backUpOnSchedule}).run(ctx)
}

func (s *scheduler) run(ctx context.Context) {
	defer s.running.Wait()
	feed := controllers.Feed[scheduleKey]{
		Store: s.Store, Tables: []state.Table{state.TableVolumes, state.TableJobs, state.TableResources},
		All: func(view *state.View, add func(scheduleKey)) { addNamespace(view, "", add) }, Changed: s.changed,
	}
	s.attempts = map[scheduleKey]map[string]attempt{}
	s.controller.Name, s.controller.Log, s.controller.Reconcile = "backups", s.Log, s.reconcile
	s.controller.Sources = []controller.Source[scheduleKey]{feed.Run}
	s.controller.Run(ctx)
}

func keyOf(kind, namespace, name string) scheduleKey {
	return scheduleKey{kind, controller.Key{Namespace: namespace, Name: name}}
}

func hasVMs(job *berthv1.Job) bool {
	return slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return len(backuprules.VMTasks(g)) > 0 })
}

// addNamespace adds the keys of a namespace, or of all if it is empty.
func addNamespace(view *state.View, namespace string, add func(scheduleKey)) {
	for v := range volumerules.Live(view, namespace) {
		add(keyOf(kindVolume, v.GetNamespace(), v.GetName()))
	}
	for job := range view.Jobs(namespace, "") {
		if hasVMs(job) {
			add(keyOf(kindVM, job.GetNamespace(), job.GetName()))
		}
	}
}

func (s *scheduler) changed(c *state.Change, add func(scheduleKey)) {
	switch item := cmp.Or(c.Item(), c.Before()).(type) {
	case *berthv1.Volume:
		add(keyOf(kindVolume, item.GetNamespace(), item.GetName()))
	case *berthv1.Job:
		before, _ := c.Before().(*berthv1.Job)
		for _, job := range []*berthv1.Job{before, item} {
			if hasVMs(job) {
				addJob(job, add)
			}
		}
		if item.GetSpecRevision() == c.Revision || item.GetStopped() != before.GetStopped() { // the policy of its disks may have changed
			for v := range lineage.VolumesOfJob(s.Store.View(), item.GetNamespace(), item.GetName()) {
				add(keyOf(kindVolume, v.GetNamespace(), v.GetName()))
			}
		}
	case *berthv1.Resource:
		policies := []string{workloadkind.WorkloadDefaults.Name, securitykind.ProjectTemplate.Name, storagekind.BackupTarget.Name}
		if slices.Contains(policies, item.GetKind()) && (item.GetSpecRevision() == c.Revision || c.Item() == nil) {
			addNamespace(s.Store.View(), item.GetNamespace(), add)
		}
	}
}

// addJob adds a job's VMs and its per-instance volumes, which need backups of their own once their VM is gone.
func addJob(job *berthv1.Job, add func(scheduleKey)) {
	add(keyOf(kindVM, job.GetNamespace(), job.GetName()))
	for _, g := range job.GetGroups() {
		for _, request := range g.GetVolumes() {
			for i := uint32(0); request.GetPerInstance() != nil && i < g.GetCount(); i++ {
				add(keyOf(kindVolume, job.GetNamespace(), volumerules.GrantOf(request, job.GetNamespace(), i).GetName()))
			}
		}
	}
}

// subjects returns the subjects of a key that have a schedule.
func (s *scheduler) subjects(view *state.View, key scheduleKey) (all []subject) {
	if key.kind == kindVM {
		all = s.inventory(view).vms(view.Job(key.Namespace, key.Name))
	} else if v := volumerules.Find(view, key.Namespace, key.Name); v != nil {
		all = append(all, s.inventory(view).volume(v))
	}
	return slices.DeleteFunc(all, func(x subject) bool { return x.due.IsZero() })
}

// dueIn returns the time until a subject needs a backup. A volume's fault may mean that its newest backup is damaged.
func dueIn(x subject) time.Duration {
	if x.kind == kindVolume && x.fault != "" {
		return 0
	}
	return time.Until(x.due)
}

// expectsVMs reports whether a key is a job whose future VMs would have a schedule.
func expectsVMs(view *state.View, key scheduleKey) bool {
	job, rules := view.Job(key.Namespace, key.Name), backuprules.In(view)
	return key.kind == kindVM && !job.GetStopped() && slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return rules.Group(job, g).Scheduled() })
}

func (s *scheduler) reconcile(ctx context.Context, key scheduleKey) (again time.Duration, _ error) {
	view := s.Store.View()
	subjects := s.subjects(view, key)
	if expectsVMs(view, key) {
		again = vmPoll
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	known, current := s.attempts[key], map[string]attempt{}
	maps.Copy(current, known)
	maps.DeleteFunc(current, func(_ string, a attempt) bool { return !a.inFlight })
	for _, x := range subjects {
		last := known[x.id]
		if last.inFlight { // its end adds the key
			continue
		}
		if !proto.Equal(last.policy, x.Policy) {
			last = attempt{}
		} else {
			current[x.id] = last
		}
		wait := max(dueIn(x), time.Until(cmp.Or(last.retry, time.Now())))
		if wait > 0 {
			again = min(cmp.Or(again, wait), wait)
		} else if node, ready := s.node(view, x); !ready {
			again = min(cmp.Or(again, readyPoll), readyPoll)
		} else {
			current[x.id] = attempt{inFlight: true}
			s.running.Go(func() { s.finish(key, x, last.delay, s.attempt(ctx, key, x, node)) })
		}
	}
	if s.attempts[key] = current; len(current) == 0 {
		delete(s.attempts, key)
	}
	return again, nil
}

// attempt waits for a turn on a node, and backs up a subject unless it has changed meanwhile.
func (s *scheduler) attempt(ctx context.Context, key scheduleKey, queued subject, node string) (err error) {
	release, err := s.slots.acquire(ctx, node+"/"+queued.Policy.GetTarget(), backupsPerNode)
	if err != nil {
		return nil // the term has ended
	}
	defer release()
	panicked := panics.Catch(s.Log, panics.Controller, func() {
		view := s.Store.View()
		for _, x := range s.subjects(view, key) {
			if x.id != queued.id || dueIn(x) > 0 || x.Policy.GetTarget() != queued.Policy.GetTarget() {
				continue
			}
			if now, ready := s.node(view, x); ready && now == node {
				err = s.backUp(ctx, x, node)
			}
		}
	})
	if err = cmp.Or(panicked, err); err != nil && ctx.Err() == nil {
		s.Log.Warn("a scheduled backup has failed; retrying", "namespace", queued.namespace, queued.kind, queued.name, "error", err)
	}
	return err
}

// finish records the end of an attempt. delay is the one that has preceded it.
func (s *scheduler) finish(key scheduleKey, x subject, delay time.Duration, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.controller.Add(key)
	next := attempt{policy: x.Policy, retry: time.Now().Add(time.Second)} // a subject that stays due must not spin
	if err != nil {
		next.delay = min(max(2*delay, firstRetry), lastRetry)
		next.retry = time.Now().Add(next.delay)
	}
	if errors.Is(err, errDrain) {
		next.retry = time.Now().Add(drainWait)
	}
	s.attempts[key][x.id] = next
}
