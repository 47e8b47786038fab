package health

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/health/healthkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxQueued bounds the bytes of the events that wait for a message, including eventBytes for each.
	maxQueued  = 7 << 10
	eventBytes = 110
	// changeBatch is the number of changes that are read under the store's lock.
	changeBatch = 1024
)

// queueEvents adds the new job events to a notification's record. The record's revision advances only together
// with an event or a new spec, so that a quiet cluster writes nothing.
func (n *notifier) queueEvents(store *state.Store, r *berthv1.Resource, spec *berthv1.Notification, record *berthv1.NotificationStatus) {
	if len(spec.GetJobEvents()) == 0 {
		record.EventRevision, n.quietUntil = 0, 0
		return
	}
	record.EventRevision = cmp.Or(record.GetEventRevision(), r.GetSpecRevision())
	results, until := resultsAfter(store, max(record.GetEventRevision(), n.quietUntil))
	results = slices.DeleteFunc(results, func(e result) bool { return !e.chosenBy(r, spec) })
	if len(results) == 0 {
		n.quietUntil = until
		return
	}
	box := record.GetOutbox()
	for _, e := range results {
		box.Events = append(box.Events, e.JobEvent)
	}
	// Failures must not be crowded out by successes.
	succeeded := func(e *berthv1.JobEvent) int {
		if strings.HasSuffix(e.GetType(), "failed") {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(box.Events, func(a, b *berthv1.JobEvent) int { return succeeded(a) - succeeded(b) })
	space := maxQueued
	kept := fitting(box.GetEvents(), eventBytes, &space)
	box.OmittedEvents += uint32(len(box.GetEvents()) - len(kept))
	box.Events, record.EventRevision = kept, until
}

// result is an event, with the parent of its job.
type result struct {
	*berthv1.JobEvent
	parent string
}

func (e result) chosenBy(r *berthv1.Resource, spec *berthv1.Notification) bool {
	jobs := spec.GetJobs()
	return slices.Contains(spec.GetJobEvents(), e.GetType()) && (spec.GetScope() == healthkind.ScopeCluster || e.GetNamespace() == r.GetNamespace()) &&
		(len(jobs) == 0 || matchesAny(jobs, e.GetJob()) || e.parent != "" && matchesAny(jobs, e.parent))
}

// resultsAfter returns the results of jobs and deployments after a revision, and the revision up to which it has looked.
// It reads the recent changes, which include jobs that were purged or resubmitted since. If those do not reach back far
// enough, it reads the state.
func resultsAfter(store *state.Store, after uint64) (all []result, until uint64) {
	view, until := store.View(), after
	for more := true; more && until < view.Revision(); {
		more = false
		complete := store.EachChange(until, changeBatch, func(c *state.Change) {
			if until, more = c.Revision, true; c.Table != state.TableJobs && c.Table != state.TableDeployments {
				return
			}
			if e := resultOf(c.Item()); e.JobEvent != nil && resultOf(c.Before()).GetType() == "" {
				all = append(all, e)
			}
		})
		if !complete {
			return append(all, storedResults(view, until)...), view.Revision()
		}
	}
	return all, until
}

func storedResults(view *state.View, after uint64) (all []result) {
	add := func(item proto.Message, revision uint64) {
		if revision <= after {
			return
		}
		if e := resultOf(item); e.JobEvent != nil {
			all = append(all, e)
		}
	}
	for job := range view.Jobs("", "") {
		add(job, job.GetModifyRevision())
		for d := range view.DeploymentsByJob(job.GetNamespace(), job.GetName()) {
			add(d, d.GetModifyRevision())
		}
	}
	return all
}

// resultOf returns the result that a job or a deployment has. Its event is nil if there is none.
func resultOf(item proto.Message) result {
	switch x := item.(type) {
	case *berthv1.Job:
		if x.GetStatus() != berthv1.Job_dead || x.GetStopped() {
			break
		}
		e := &berthv1.JobEvent{Type: "completed", Namespace: x.GetNamespace(), Job: x.GetName(), Version: x.GetVersion()}
		if x.Failed() {
			e.Type, e.Reason = "failed", oneLine(x.GetStatusReason())
		}
		return result{e, x.GetParent()}
	case *berthv1.Deployment:
		switch x.GetStatus() {
		case berthv1.Deployment_successful:
			return result{JobEvent: &berthv1.JobEvent{Type: "deployed", Namespace: x.GetNamespace(), Job: x.GetJob(), Version: x.GetJobVersion()}}
		case berthv1.Deployment_failed:
			return result{JobEvent: &berthv1.JobEvent{
				Type: "deployment-failed", Namespace: x.GetNamespace(), Job: x.GetJob(), Version: x.GetJobVersion(), Reason: oneLine(x.GetStatusReason()),
			}}
		}
	}
	return result{}
}
