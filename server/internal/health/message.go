package health

import (
	"fmt"
	"slices"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

const (
	// maxMessage bounds the bytes of a message's lists, which share a log entry with the announced IDs.
	maxMessage = 26 << 10
	// itemBytes is what the names of an item's fields add in the entry.
	itemBytes = 220
)

func newMessage(view *state.View, r *berthv1.Resource) *berthv1.NotificationMessage {
	return &berthv1.NotificationMessage{Id: uuid.NewString(), ClusterId: view.ClusterID(), Notification: r.GetNamespace() + "/" + r.GetName(), Time: timestamppb.Now()}
}

// fill sets a message's title, and as much of the lists as fits. At least one list must have an item.
func fill(m *berthv1.NotificationMessage, problems, recoveries []*berthv1.HealthProblem, events []*berthv1.JobEvent) {
	m.Title = title(problems, recoveries, events)
	space := maxMessage
	m.Problems, m.Events, m.Resolved = fitting(problems, &space), fitting(events, &space), fitting(recoveries, &space)
	m.Omitted = uint32(len(problems) + len(recoveries) + len(events) - len(m.GetProblems()) - len(m.GetResolved()) - len(m.GetEvents()))
}

func fitting[M proto.Message](items []M, space *int) []M {
	for i, item := range items {
		if *space -= proto.Size(item) + itemBytes; *space < 0 {
			return items[:i]
		}
	}
	return items
}

// title names the worst item, or its group, and counts the others.
func title(problems, recoveries []*berthv1.HealthProblem, events []*berthv1.JobEvent) (text string) {
	named := 1
	switch {
	case len(problems) > 0:
		first := problems[0]
		text = first.GetSeverity() + ": " + first.GetSummary()
		related := slices.DeleteFunc(slices.Clone(problems), func(p *berthv1.HealthProblem) bool { return p.GetGroup() != first.GetGroup() })
		if first.GetGroup() != "" && len(related) > 1 {
			text, named = fmt.Sprintf("%s: %d problems in %s", first.GetSeverity(), len(related), first.GetGroup()), len(related)
		}
	case len(recoveries) > 0:
		text = "resolved: " + recoveries[0].GetSummary()
	default:
		text = fmt.Sprintf("%s: job %s/%s", events[0].GetType(), events[0].GetNamespace(), events[0].GetJob())
	}
	if more := len(problems) + len(recoveries) + len(events) - named; more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

// jobEvents returns the events after a revision that a notification has chosen.
func jobEvents(view *state.View, r *berthv1.Resource, spec *berthv1.Notification, after uint64) (events []*berthv1.JobEvent) {
	if len(spec.GetJobEvents()) == 0 {
		return nil
	}
	namespace := r.GetNamespace()
	if spec.GetScope() == resource.ScopeCluster {
		namespace = ""
	}
	for job := range view.Jobs(namespace, "") {
		add := func(event string, version uint64, reason string) {
			if slices.Contains(spec.GetJobEvents(), event) {
				events = append(events, &berthv1.JobEvent{Type: event, Namespace: job.GetNamespace(), Job: job.GetName(), Version: version, Reason: oneLine(reason)})
			}
		}
		if len(spec.GetJobs()) > 0 && !matchesAny(spec.GetJobs(), job.GetName()) && (job.GetParent() == "" || !matchesAny(spec.GetJobs(), job.GetParent())) {
			continue
		}
		switch {
		case job.GetModifyRevision() <= after || job.GetStatus() != berthv1.Job_dead || job.GetStopped():
		case job.Failed():
			add("failed", job.GetVersion(), job.GetStatusReason())
		default:
			add("completed", job.GetVersion(), "")
		}
		for d := range view.DeploymentsByJob(job.GetNamespace(), job.GetName()) {
			switch {
			case d.GetModifyRevision() <= after:
			case d.GetStatus() == berthv1.Deployment_failed:
				add("deployment-failed", d.GetJobVersion(), d.GetStatusReason())
			case d.GetStatus() == berthv1.Deployment_successful:
				add("deployed", d.GetJobVersion(), "")
			}
		}
	}
	return events
}
