package schedule

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/placeholder"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// scheduledName is the layout of the UTC time in a child's name.
const scheduledName = "20060102-150405"

// Scheduled returns the child job for a scheduled time.
func Scheduled(parent *berthv1.Job, at time.Time) *berthv1.Job {
	child := newChild(parent, at.UTC().Format(scheduledName))
	child.ScheduledTime = timestamppb.New(at)
	return child
}

// Forced returns the child job for a manual run of a schedule. id is 8 random characters.
func Forced(parent *berthv1.Job, id string) *berthv1.Job { return newChild(parent, "force-"+id) }

// Dispatched returns the child job for a dispatch of a parameterized job. id is 8 random
// characters.
func Dispatched(parent *berthv1.Job, id string, payload []byte, meta map[string]string, token string) *berthv1.Job {
	child := newChild(parent, id)
	child.Payload, child.DispatchToken = payload, token
	child.Meta = map[string]string{}
	for _, key := range parent.GetParameters().GetOptional() {
		child.Meta[key] = ""
	}
	maps.Copy(child.Meta, parent.GetMeta())
	for key, value := range meta {
		child.Meta[key] = placeholder.EscapeReserved(value) // the caller's data is not interpolated
	}
	return child
}

// newChild returns a new job that runs its parent's spec once.
func newChild(parent *berthv1.Job, name string) *berthv1.Job {
	child := proto.CloneOf(parent)
	child.Name, child.Parent = parent.GetName()+"."+name, parent.GetName()
	child.Schedule, child.Parameters, child.LastScheduled = nil, nil, nil
	child.LastSkipped, child.Protected = nil, false
	child.Version, child.Status, child.StatusReason = 1, berthv1.Job_pending, ""
	child.CreateRevision, child.ModifyRevision, child.SpecRevision, child.RevertedTo = 0, 0, 0, 0
	child.Source = nil // only the parent stores the source
	return child
}

// NewEvaluation returns a pending evaluation for a job.
func NewEvaluation(job *berthv1.Job, id string, at time.Time) *berthv1.Evaluation {
	timestamp := timestamppb.New(at)
	return &berthv1.Evaluation{
		Id: id, Namespace: job.GetNamespace(), Job: job.GetName(), JobVersion: job.GetVersion(),
		Trigger: berthv1.Evaluation_job_changed, Status: berthv1.Evaluation_pending, CreateTime: timestamp, ModifyTime: timestamp,
	}
}

// stopsPerEntry is the number of children stopped per entry. Each takes up to 300 bytes.
const stopsPerEntry = 150

// StopFacts returns the commands that stop a job's children. Each fits in one log entry.
func StopFacts(children []*berthv1.Job, newID func() string, at time.Time) []*berthv1.ScheduleRun {
	var commands []*berthv1.ScheduleRun
	for chunk := range slices.Chunk(children, stopsPerEntry) {
		command := &berthv1.ScheduleRun{Namespace: chunk[0].GetNamespace(), Job: chunk[0].GetParent()}
		for _, child := range chunk {
			command.Replaced = append(command.Replaced, child.GetName())
			command.ReplacedEvaluations = append(command.ReplacedEvaluations, NewEvaluation(child, newID(), at))
		}
		commands = append(commands, command)
	}
	return commands
}
