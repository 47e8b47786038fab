package health

import (
	"fmt"
	"slices"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxMessage bounds the bytes of a message's lists, which share a log entry with the announced IDs and the queued events.
	maxMessage = 22 << 10
	// itemBytes is what the names of an item's fields add in the entry.
	itemBytes = 220
)

func newMessage(view *state.View, r *berthv1.Resource) *berthv1.NotificationMessage {
	return &berthv1.NotificationMessage{Id: uuid.NewString(), ClusterId: view.ClusterID(), Notification: r.GetNamespace() + "/" + r.GetName(), Time: timestamppb.Now()}
}

// fill sets a message's title, and as much of the lists as fits. At least one list must have an item.
func fill(m *berthv1.NotificationMessage, problems, recoveries []*berthv1.HealthProblem, events []*berthv1.JobEvent, omitted uint32) {
	m.Title = title(problems, recoveries, events, int(omitted))
	space := maxMessage
	m.Problems, m.Events, m.Resolved = fitting(problems, itemBytes, &space), fitting(events, eventBytes, &space), fitting(recoveries, itemBytes, &space)
	m.Omitted = omitted + uint32(len(problems)+len(recoveries)+len(events)-len(m.GetProblems())-len(m.GetResolved())-len(m.GetEvents()))
}

func fitting[M proto.Message](items []M, overhead int, space *int) []M {
	for i, item := range items {
		if *space -= proto.Size(item) + overhead; *space < 0 {
			return items[:i]
		}
	}
	return items
}

// title names the worst item, or its group, and counts the others.
func title(problems, recoveries []*berthv1.HealthProblem, events []*berthv1.JobEvent, omitted int) (text string) {
	named := 1
	switch {
	case len(problems) > 0:
		// A rack explains the loss of the servers and the storage in it, which may sort first.
		worst := slices.DeleteFunc(slices.Clone(problems), func(p *berthv1.HealthProblem) bool { return p.GetSeverity() != problems[0].GetSeverity() })
		first := worst[max(0, slices.IndexFunc(worst, func(p *berthv1.HealthProblem) bool { return p.GetGroup() != "" }))]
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
	if more := len(problems) + len(recoveries) + len(events) + omitted - named; more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}
