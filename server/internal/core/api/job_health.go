package api

import (
	"maps"
	"slices"
	"sync"
	"time"
	"weak"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/jobhealth"
)

// minSweep is the number of new cache entries after which those of deleted jobs are evicted.
const minSweep = 1024

// healthCache holds the counts and the health of each job until its state changes, so that a list
// costs a few lookups per job instead of a pass over its allocations. The zero value is ready to use.
type healthCache struct {
	mu       sync.Mutex
	entries  map[string]healthEntry // by state.JobKey
	expiries map[string]time.Time   // of the entries that expire
	sweepAt  int
}

type healthEntry struct {
	inputs  healthInputs
	groups  []*berthv1.GroupSummary
	health  *berthv1.JobHealth
	expires time.Time
}

// healthInputs identifies the state that an entry was derived from. Service instances change only
// together with their allocation.
type healthInputs struct {
	job                        weak.Pointer[berthv1.Job]
	allocs, evals, deployments uint64
	// volumes is 0 unless jobhealth.ReadsVolumes.
	volumes uint64
}

// of returns a job's counts and health. Callers must not modify them.
func (c *healthCache) of(view *state.View, job *berthv1.Job) ([]*berthv1.GroupSummary, *berthv1.JobHealth) {
	key, now := state.JobKey(job.GetNamespace(), job.GetName()), time.Now()
	revised := func(table state.Table) uint64 { return view.Revised(state.Topic{Table: table, Key: key}) }
	inputs := healthInputs{job: weak.Make(job), allocs: revised(state.TableAllocs), evals: revised(state.TableEvaluations)}
	deployment := newestDeployment(view, job)
	inputs.deployments = deployment.GetModifyRevision()
	if jobhealth.ReadsVolumes(job) {
		inputs.volumes = view.Revised(state.Topic{Table: state.TableVolumes})
	}
	c.mu.Lock()
	e := c.entries[key]
	c.mu.Unlock()
	if e.inputs == inputs && (e.expires.IsZero() || now.Before(e.expires)) {
		return e.groups, e.health
	}
	e = healthEntry{inputs: inputs, groups: groupsOf(view, job)}
	e.health, e.expires = jobhealth.Derive(jobhealth.Input{
		View: view, Job: job, Groups: e.groups, Now: now,
		Evaluation: newestEvaluation(view, job), Result: newestResult(view, job), Deployment: deployment,
	})
	if !job.IsParent() { // a parent's health depends on its runs
		c.put(key, e)
	}
	return e.groups, e.health
}

func (c *healthCache) put(key string, e healthEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, c.expiries = map[string]healthEntry{}, map[string]time.Time{}
	}
	if len(c.entries) >= c.sweepAt {
		maps.DeleteFunc(c.entries, func(_ string, e healthEntry) bool { return e.inputs.job.Value() == nil })
		maps.DeleteFunc(c.expiries, func(_ string, at time.Time) bool { return time.Until(at) <= 0 })
		c.sweepAt = 2*len(c.entries) + minSweep
	}
	c.entries[key] = e
	if delete(c.expiries, key); !e.expires.IsZero() {
		c.expiries[key] = e.expires
	}
}

// JobHealth returns a job's health. Callers must not modify it.
func (a *API) JobHealth(view *state.View, job *berthv1.Job) *berthv1.JobHealth {
	_, health := a.health.of(view, job)
	return health
}

// shortenedWait is a blocking query with a shorter wait.
type shortenedWait struct {
	rpc.Blocking
	wait time.Duration
}

func (q shortenedWait) GetWait() *durationpb.Duration { return durationpb.New(q.wait) }

// untilExpiry shortens a query's wait, so that it returns when a crash loop ends: that changes the
// health without a new revision. key is the job's state.JobKey, or "" for all jobs.
func (c *healthCache) untilExpiry(q rpc.Blocking, key string) rpc.Blocking {
	if q.GetIndex() == 0 {
		return q
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := rpc.WaitOf(q)
	for k, at := range c.expiries {
		if left := time.Until(at); (key == "" || k == key) && left > 0 && left < limit {
			q, limit = shortenedWait{q, left}, left
		}
	}
	return q
}

// unhealthyStates lists the states that need attention, most urgent first.
var unhealthyStates = []string{berthv1.JobCrashLooping, berthv1.JobFailed, berthv1.JobDegraded}

// addJobHealth adds the health of the jobs that the caller may read to a fleet summary. Finished
// runs are counted but not listed, because their parent reports the latest result.
func (a *API) addJobHealth(fleet *berthv1.FleetUsage, allowed acl.Permissions) {
	view, byState := a.store.View(), map[string][]*berthv1.UnhealthyJob{}
	fleet.Jobs = map[string]uint32{}
	for job := range view.Jobs("", "") {
		if !visible(allowed, job) {
			continue
		}
		_, health := a.health.of(view, job)
		s := health.GetState()
		fleet.Jobs[s]++
		finishedRun := job.GetParent() != "" && job.GetStatus() == berthv1.Job_dead
		if slices.Contains(unhealthyStates, s) && !finishedRun && len(byState[s]) < maxFailingJobs {
			byState[s] = append(byState[s], &berthv1.UnhealthyJob{Namespace: job.GetNamespace(), Job: job.GetName(), Health: health})
		}
	}
	for _, s := range unhealthyStates {
		fleet.UnhealthyJobs = append(fleet.UnhealthyJobs, byState[s]...)
	}
	fleet.UnhealthyJobs = fleet.UnhealthyJobs[:min(len(fleet.UnhealthyJobs), maxFailingJobs)]
}
