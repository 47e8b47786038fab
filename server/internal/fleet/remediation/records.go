// Package remediation records an incident for each faulty node, and runs the steps of the remediation
// policy that applies to it.
//
// Decide is a pure function from the nodes, the policies and the incidents to the next changes.
// All progress is in the incidents, and a step is stored before its action is taken, so a new
// leader continues where the previous one stopped.
package remediation

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// Kind is the kind under which the resource table stores incidents, each as the spec of a resource.
// It is not a declared kind, so ResourceService can neither read nor forge them.
const Kind = "incident"

const (
	maxEvents    = 64
	maxMessage   = 256 // bytes
	maxConflicts = 5
)

// Records reads and writes incidents.
type Records struct {
	Ops nodeops.Ops

	mu      sync.Mutex
	decoded map[*berthv1.Resource]*berthv1.Incident
}

// Owner returns the owner of an incident's hold.
func Owner(in *berthv1.Incident) string { return Kind + "/" + refOf(in.GetId()).GetName() }

func refOf(id uint32) *berthv1.ResourceRef {
	return &berthv1.ResourceRef{Kind: Kind, Name: strconv.FormatUint(uint64(id), 10)}
}

func decode(r *berthv1.Resource) *berthv1.Incident {
	in := &berthv1.Incident{}
	data, _ := protojson.Marshal(r.GetSpec()) // it was valid when it was stored
	_ = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, in)
	in.ModifyRevision = r.GetSpecRevision()
	return in
}

// Find returns an incident, which the caller may modify.
func Find(view *state.View, id uint32) (*berthv1.Incident, error) {
	r := view.Resource(refOf(id))
	if r == nil {
		return nil, problem.New(problem.NotFound, "id", "incident %d not found", id).WithRemedy("list them with berth incident list -all")
	}
	return decode(r), nil
}

// All returns the incidents, oldest first. The caller must not modify them.
func (s *Records) All(view *state.View) (all []*berthv1.Incident) {
	s.mu.Lock()
	defer s.mu.Unlock()
	decoded := make(map[*berthv1.Resource]*berthv1.Incident, len(s.decoded))
	for r := range view.Resources(Kind, "") {
		if decoded[r] = s.decoded[r]; decoded[r] == nil {
			decoded[r] = decode(r)
		}
		all = append(all, decoded[r])
	}
	s.decoded = decoded
	slices.SortFunc(all, func(a, b *berthv1.Incident) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return all
}

// write stores an incident. It returns a Conflict if the stored one has another ModifyRevision.
func (s *Records) write(ctx context.Context, in *berthv1.Incident) error {
	spec := proto.CloneOf(in)
	spec.ModifyRevision = 0
	return s.change(ctx, in, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec)}}})
}

func (s *Records) delete(ctx context.Context, in *berthv1.Incident) error {
	return s.change(ctx, in, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Delete{Delete: true}})
}

func (s *Records) change(ctx context.Context, in *berthv1.Incident, c *berthv1.ResourceChanged) error {
	c.Ref, c.Check, c.CheckRevision = refOf(in.GetId()), true, in.GetModifyRevision()
	return controllers.Commit(ctx, s.Ops.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c}
	})
}

// update applies edit to an incident that has not ended, and retries after conflicts.
func (s *Records) update(ctx context.Context, id uint32, edit func(*berthv1.Incident)) error {
	for attempt := 1; ; attempt++ {
		in, err := Find(s.Ops.Store.View(), id)
		if err != nil || in.Ended() {
			return err
		}
		before := proto.CloneOf(in)
		if edit(in); proto.Equal(before, in) {
			return nil
		}
		if err := s.write(ctx, in); !problem.Is(err, problem.Conflict) || attempt == maxConflicts {
			return err
		}
	}
}

// Close ends an incident at an operator's request, and releases its node.
func (s *Records) Close(ctx context.Context, id uint32, note string) (*berthv1.Incident, error) {
	if len(note) > maxMessage {
		return nil, problem.New(problem.Invalid, "note", "the note exceeds %d bytes", maxMessage)
	}
	if err := s.update(ctx, id, func(in *berthv1.Incident) {
		end(in, time.Now(), berthv1.Incident_closed, cmp.Or(note, "by an operator"))
	}); err != nil {
		return nil, err
	}
	in, err := Find(s.Ops.Store.View(), id)
	if err != nil {
		return nil, err
	}
	return in, s.Ops.Release(ctx, in.GetNodeId(), Owner(in))
}

// record appends an event to a timeline.
func record(in *berthv1.Incident, now time.Time, event, message string) {
	if len(in.GetTimeline()) >= maxEvents {
		in.Timeline = slices.Delete(in.Timeline, maxEvents/2, maxEvents/2+1)
	}
	in.Timeline = append(in.Timeline, &berthv1.IncidentEvent{Time: timestamppb.New(now), Type: event, Message: clip(message)})
}

// clip shortens a message and makes it valid UTF-8, as a log entry requires.
func clip(message string) string { return string([]rune(message[:min(len(message), maxMessage)])) }

func end(in *berthv1.Incident, now time.Time, outcome berthv1.Incident_State, message string) {
	in.State, in.EndTime, in.Reason, in.Paused = outcome, timestamppb.New(now), "", false
	record(in, now, outcome.String(), message)
}
