// Package gc finds the jobs, allocations, evaluations and nodes whose retention has expired. It only
// reads a view; package plan proposes the deletions.
package gc

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/lineage"
)

// Keep holds the retention periods. Zero values select the defaults.
type Keep struct {
	// Job applies to a dead job and everything that belongs to it. Default: 4 h.
	Job time.Duration
	// Alloc applies to a terminal allocation that was replaced. Default: 1 h.
	Alloc time.Duration
	// Evaluation applies to a finished evaluation. Default: 1 h.
	Evaluation time.Duration
	// Node applies to a down node that has no allocations that may still be running. Default: 24
	// h.
	Node time.Duration
	// Versions is the number of job versions to keep, in addition to those in use and the newest
	// stable one. Default: 10.
	Versions int
}

// WithDefaults returns k with the defaults in place of zero values.
func (k Keep) WithDefaults() Keep {
	return Keep{
		Job: cmp.Or(k.Job, 4*time.Hour), Alloc: cmp.Or(k.Alloc, time.Hour), Evaluation: cmp.Or(k.Evaluation, time.Hour),
		Node: cmp.Or(k.Node, 24*time.Hour), Versions: cmp.Or(k.Versions, 10),
	}
}

// Garbage lists expired objects. Allocations and evaluations must be deleted before their jobs,
// and jobs before nodes.
type Garbage struct {
	Allocs, Evaluations, Nodes []string
	Jobs                       []*berthv1.JobRef
}

// Find returns the objects whose retention has expired.
func Find(view *state.View, now time.Time, keep Keep) Garbage {
	f := finder{view: view, now: now, keep: keep, claims: lineage.NewIndex(view)}
	for j := range view.Jobs("", "") {
		f.collectJob(j)
	}
	for e := range view.Evaluations("") {
		f.collectEvaluation(e)
	}
	for namespace, name := range view.JobsOfAllocs() {
		if view.Job(namespace, name) != nil {
			continue
		}
		for r := range view.AllocRowsByJob(namespace, name) {
			if f.collectable(r) {
				f.out.Allocs = append(f.out.Allocs, r.ID().String())
			}
		}
	}
	slices.Sort(f.out.Allocs) // rows are unordered
	for n := range view.Nodes("") {
		f.collectNode(n)
	}
	return f.out
}

// Purge returns a purged job with its allocations, and reports whether they may be deleted now.
// Retained disks leave the job to Find. A lost allocation on a registered node delays the deletion
// until the node reconnects or is removed.
func Purge(view *state.View, namespace, name string, now time.Time) (Garbage, bool) {
	spec := view.Job(namespace, name)
	if until, _ := view.DisksUntil(spec); now.Before(until) {
		return Garbage{}, false
	}
	g := Garbage{Jobs: []*berthv1.JobRef{{Namespace: namespace, Job: name, SpecRevision: spec.GetSpecRevision()}}}
	for a := range view.AllocsByJob(namespace, name) {
		if !a.Collectable(view.Node(a.GetNodeId()) != nil) {
			return Garbage{}, false
		}
		g.Allocs = append(g.Allocs, a.GetId())
	}
	return g, true
}

type finder struct {
	view *state.View
	now  time.Time
	keep Keep
	out  Garbage
	// claims identifies the allocations, and their nodes, that are needed to locate an instance's
	// disks.
	claims *lineage.Index
	// dead holds the jobs being collected.
	dead map[[2]string]*berthv1.Job
	// families caches the expired children of each parent job.
	families map[[2]string]expiredChildren
}

func (f *finder) olderThan(at time.Time, keep time.Duration) bool { return f.now.Sub(at) > keep }

func (f *finder) collectable(r *state.AllocRow) bool {
	return r.Collectable(func() bool { return f.view.Node(r.NodeID()) != nil })
}

// collectJob collects a dead job once none of its allocations can still be running. For any other
// job, it collects replaced allocations and unused versions.
func (f *finder) collectJob(j *berthv1.Job) {
	var terminal, replaced []string
	allCollectable, newest := true, j.GetSubmitTime().AsTime()
	used := map[uint64]bool{}
	for r := range f.view.AllocRowsByJob(j.GetNamespace(), j.GetName()) {
		at := r.ModifyTime()
		if at.After(newest) {
			newest = at
		}
		if !f.collectable(r) { // the common case, so avoid decoding: a job can have a million rows
			allCollectable, used[r.JobVersion()] = false, true
			continue
		}
		a := r.Alloc()
		if f.claims.Claim(a).Holds(f.now) {
			allCollectable, used[r.JobVersion()] = false, true
			continue
		}
		terminal = append(terminal, a.GetId())
		// An allocation that timed out is the only record that its instance has failed.
		if (a.GetNextAlloc() != "" || !a.Wanted() && !a.TimedOut() && !f.holdsPower(j, a)) && !inLatestAttempt(j, a) && !isSlurmRun(j, a) && f.olderThan(at, f.keep.Alloc) {
			replaced = append(replaced, a.GetId())
		} else {
			used[a.GetJobVersion()] = true
		}
	}
	if j.GetStatus() == berthv1.Job_dead && allCollectable && f.jobExpired(j, newest) && !f.hasDependents(j) && !f.reservesAddresses(j) {
		f.out.Allocs = append(f.out.Allocs, terminal...)
		f.out.Jobs = append(f.out.Jobs, &berthv1.JobRef{Namespace: j.GetNamespace(), Job: j.GetName(), SpecRevision: j.GetSpecRevision()})
		if f.dead == nil {
			f.dead = map[[2]string]*berthv1.Job{}
		}
		f.dead[[2]string{j.GetNamespace(), j.GetName()}] = j
		return
	}
	f.out.Allocs = append(f.out.Allocs, replaced...)
	stable := f.view.StableBelow(j.GetNamespace(), j.GetName(), j.GetVersion())
	for i, v := range f.view.JobVersions(j.GetNamespace(), j.GetName()) {
		if i >= f.keep.Versions && v.GetVersion() != stable.GetVersion() && !used[v.GetVersion()] && v.GetVersion() != j.GetVersion() {
			f.out.Jobs = append(f.out.Jobs, &berthv1.JobRef{Namespace: j.GetNamespace(), Job: j.GetName(), Version: v.GetVersion()})
		}
	}
}

// holdsPower reports whether an allocation is the latest record of an instance's power state.
func (f *finder) holdsPower(j *berthv1.Job, a *berthv1.Alloc) bool {
	g := j.GroupNamed(a.GetGroup())
	if a.GetPower() == nil || g == nil || a.GetIndex() >= g.DeclaredCount() {
		return false
	}
	for r := range f.view.AllocRowsByJob(j.GetNamespace(), j.GetName()) {
		if r.HasPower() && r.Group() == a.GetGroup() && r.Index() == a.GetIndex() && r.CreateRevision() > a.GetCreateRevision() {
			return false
		}
	}
	return true
}

// jobExpired reports whether a dead job has expired. newest is the time of its last change.
func (f *finder) jobExpired(j *berthv1.Job, newest time.Time) bool {
	if j.GetParent() != "" {
		return f.childExpired(j)
	}
	return j.GetPurge() || f.olderThan(newest, f.keep.Job)
}

func (f *finder) collectEvaluation(e *berthv1.Evaluation) {
	job := f.dead[[2]string{e.GetNamespace(), e.GetJob()}]
	if job.GetParent() != "" { // children can be very numerous
		f.out.Evaluations = append(f.out.Evaluations, e.GetId())
		return
	}
	gone := job != nil || f.view.Job(e.GetNamespace(), e.GetJob()) == nil
	finished := e.GetStatus() == berthv1.Evaluation_complete || e.GetStatus() == berthv1.Evaluation_superseded
	if (gone || finished) && f.olderThan(e.GetModifyTime().AsTime(), f.keep.Evaluation) {
		f.out.Evaluations = append(f.out.Evaluations, e.GetId())
	}
}

// collectNode collects an expired down node, unless an allocation may still be running on it, or needs its disks.
func (f *finder) collectNode(n *berthv1.Node) {
	if n.GetStatus() != berthv1.Node_down || !f.olderThan(n.GetStatusTime().AsTime(), f.keep.Node) {
		return
	}
	if n.GetMeta()[fleetkind.LoanMeta] != "" && len(n.GetRetainedDisks()) > 0 { // its pool erases a borrowed host whose node is gone
		return
	}
	for a := range f.view.AllocsByNode(n.GetId()) {
		// A stateful instance waits for its node as long as the node is registered.
		stateful := f.view.Job(a.GetNamespace(), a.GetJob()).GroupNamed(a.GetGroup()).GetStateful() != nil
		if !a.Terminal() || stateful && !a.Ended() || f.claims.Claim(a).Holds(f.now) {
			return
		}
	}
	if !slices.ContainsFunc(f.claims.Holders(n.GetId()), func(a *berthv1.Alloc) bool { return f.claims.Claim(a).Holds(f.now) }) {
		f.out.Nodes = append(f.out.Nodes, n.GetId())
	}
}

// batchSize is the number of objects that one log entry deletes. An ID takes 40 bytes, a job
// reference up to a few hundred.
const batchSize = 200

// Facts splits the garbage into commands that each fit one log entry.
func (g Garbage) Facts() (commands []*berthv1.Collected) {
	for ids := range slices.Chunk(g.Allocs, batchSize) {
		commands = append(commands, &berthv1.Collected{AllocIds: ids})
	}
	for ids := range slices.Chunk(g.Evaluations, batchSize) {
		commands = append(commands, &berthv1.Collected{EvaluationIds: ids})
	}
	for refs := range slices.Chunk(g.Jobs, batchSize/4) {
		commands = append(commands, &berthv1.Collected{Jobs: refs})
	}
	for ids := range slices.Chunk(g.Nodes, batchSize) {
		commands = append(commands, &berthv1.Collected{NodeIds: ids})
	}
	return commands
}
