package api

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/keyring"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

const (
	// heartbeatPeriod is the interval between heartbeats on an event stream.
	heartbeatPeriod = 10 * time.Second
	// eventBatch is the number of changes that are read from the history at a time.
	eventBatch = 256
)

// StreamEvents streams state changes. The first event is a heartbeat with the starting revision. A
// client can resume from any event's index.
func (s statusService) StreamEvents(q *berthv1.StreamEventsRequest, stream grpc.ServerStreamingServer[berthv1.Event]) error {
	f, err := newEventFilter(q)
	if err != nil {
		return err
	}
	after := q.GetIndex()
	if after == 0 {
		after = max(s.a.store.Revision(), s.a.store.OldestChange())
	}
	if after < s.a.store.OldestChange() { // fail before the first event, so that HTTP gets an error status
		return s.a.errHistoryGone(after)
	}
	if err := stream.Send(heartbeat(after)); err != nil {
		return err
	}
	ticker := time.NewTicker(heartbeatPeriod)
	defer ticker.Stop()
	reached := false // this server has caught up with the stream's position
	for {
		watch := s.a.store.Watch(state.Topic{Table: state.TableAny})
		changes, ok := s.a.store.Changes(after, eventBatch)
		revision := s.a.store.Revision()
		if !ok || reached && revision < after { // a snapshot restore moved the revision back
			watch.Close()
			return s.a.errHistoryGone(after)
		}
		reached = revision >= after
		if after, err = f.send(stream, s.a.store.View(), changes, after); err != nil {
			watch.Close()
			return err
		}
		if len(changes) > 0 {
			watch.Close()
			continue
		}
		err := s.a.awaitChange(stream, watch, ticker.C, after)
		watch.Close()
		if err != nil {
			return err
		}
	}
}

// awaitChange waits for a change, and sends a heartbeat if the stream is idle.
func (a *API) awaitChange(stream grpc.ServerStreamingServer[berthv1.Event], watch *state.Watch, ticker <-chan time.Time, after uint64) error {
	select {
	case <-watch.C:
		return nil
	case <-ticker:
		return stream.Send(heartbeat(after))
	case <-stream.Context().Done():
		return context.Cause(stream.Context())
	}
}

func heartbeat(after uint64) *berthv1.Event {
	return &berthv1.Event{Index: after, Time: timestamppb.Now()}
}

// errHistoryGone returns the error for a position that is no longer in the history.
func (a *API) errHistoryGone(after uint64) error {
	if revision := a.store.Revision(); revision < after {
		return problem.New(problem.Conflict, "index", "the state was replaced by a snapshot of revision %d", revision).
			WithRemedy("list the objects again, and resume from the index of that response")
	}
	return problem.New(problem.Conflict, "index", "events after %d are no longer available; the oldest index is %d", after, a.store.OldestChange()).
		WithRemedy("list the objects again, and resume from the index of that response")
}

// eventFilter selects the events of a stream.
type eventFilter struct {
	tables    []state.Table
	namespace string
	job       string
}

func newEventFilter(q *berthv1.StreamEventsRequest) (*eventFilter, error) {
	f := &eventFilter{namespace: rpc.NamespaceOf(q), job: q.GetJob()}
	var names []string
	for _, t := range state.EventTables() {
		names = append(names, t.String())
		if len(q.GetTopics()) == 0 || slices.Contains(q.GetTopics(), t.String()) {
			f.tables = append(f.tables, t)
		}
	}
	for _, topic := range q.GetTopics() {
		if !slices.Contains(names, topic) {
			return nil, problem.New(problem.Invalid, "topics", "unknown topic %q", topic).WithRemedy("use %s", rpc.OrList(names))
		}
	}
	return f, nil
}

// send sends the selected changes and returns the revision to continue from. Every event but the
// last of a revision carries the previous index, so a resuming client may see duplicates but
// misses nothing.
func (f *eventFilter) send(stream grpc.ServerStreamingServer[berthv1.Event], view *state.View, changes []state.Change, after uint64) (uint64, error) {
	if len(changes) == 0 {
		return after, nil
	}
	newest := changes[len(changes)-1].Revision
	allowed := rpc.PermissionsOf(stream.Context())
	wanted := slices.DeleteFunc(changes, func(c state.Change) bool { return !f.wants(c) || !visibleChange(allowed, attributed(view, c)) })
	for i, c := range wanted {
		event := eventOf(c)
		if i+1 == len(wanted) || wanted[i+1].Revision != c.Revision {
			after = c.Revision
		}
		event.Index = after
		if err := stream.Send(event); err != nil {
			return after, err
		}
	}
	return newest, nil
}

func (f *eventFilter) wants(c state.Change) bool {
	if !slices.Contains(f.tables, c.Table) {
		return false
	}
	if isPrivateImage(c) {
		return f.job == "" && (f.namespace == rpc.AnyNamespace || c.Namespace == f.namespace)
	}
	if c.Table.Scope() == state.ScopeCluster || c.Table == state.TableResources && c.Namespace == "" {
		return f.job == ""
	}
	if f.namespace != rpc.AnyNamespace && c.Namespace != f.namespace {
		return false
	}
	if c.Table.Scope() == state.ScopeNamespace {
		return f.job == ""
	}
	return f.job == "" || f.job == jobOf(c)
}

// jobOf returns the job that a change belongs to.
func jobOf(c state.Change) string {
	if c.Table == state.TableAllocs {
		before, after := c.Allocs()
		if after.Exists() {
			return after.Job()
		}
		return before.Job()
	}
	item := c.Item()
	if item == nil {
		item = c.Before()
	}
	if m, ok := item.(interface{ GetJob() string }); ok {
		return m.GetJob()
	}
	return c.Key()
}

func eventOf(c state.Change) *berthv1.Event {
	e := &berthv1.Event{
		Topic: c.Table.String(), Type: c.Kind.String(),
		Key: c.Key(), Namespace: c.Namespace, Time: timestamppb.New(c.Time),
	}
	if item := c.Item(); item != nil {
		if v, ok := item.(*berthv1.Variable); ok && v.GetEncrypted() != nil {
			item = keyring.Metadata(v)
		}
		if machine, ok := item.(*berthv1.Machine); ok {
			item = machine.Public()
		}
		if v, ok := item.(*berthv1.Volume); ok {
			item = volumerules.Public(v)
		}
		m := item.ProtoReflect()
		for i := range eventItems.Len() {
			if field := eventItems.Get(i); field.Message() == m.Descriptor() {
				e.ProtoReflect().Set(field, protoreflect.ValueOfMessage(m))
			}
		}
	}
	return e
}

// eventItems has one field for the item type of each table that publishes events.
var eventItems = (&berthv1.Event{}).ProtoReflect().Descriptor().Oneofs().ByName("item").Fields()
