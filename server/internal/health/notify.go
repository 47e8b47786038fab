package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/health/healthkind"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/outbound"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/health/deliver"
	"github.com/berthd/berth/server/internal/security/acl"
)

const (
	// poll is the time between two readings of the problems while a change is waiting. Otherwise it is a quarter of the
	// notification's delay, between poll and maxPoll.
	poll, maxPoll = 5 * time.Second, 30 * time.Second
	// maxRetry limits the delay after a failed delivery, which doubles from poll.
	maxRetry         = 2 * time.Minute
	defaultHeartbeat = time.Minute
	// workers is high, so that slow destinations do not delay the others.
	workers = 64
	// tenantCalls limits the concurrent calls of one namespace, so that a tenant cannot occupy all workers.
	tenantCalls = 4
)

// notifier is the leader's memory of one version of a notification.
type notifier struct {
	specRevision uint64
	tracker
	// delivered is the ID of the last delivered message, in case the status that records it was not written.
	delivered string
	// failure is why the last call has failed, and next is the earliest time for another.
	failure error
	next    time.Time
	retry   time.Duration
	// repeatAt is when a heartbeat, or an Alertmanager's active alerts, are due again.
	repeatAt time.Time
	// quietUntil is the revision up to which there are no job events that the status lacks.
	quietUntil uint64
}

func (s *service) runNotifications(ctx context.Context) {
	var notifiers sync.Map // by controller.Key
	keyOf := func(r *berthv1.Resource) controller.Key {
		return controller.Key{Namespace: r.GetNamespace(), Name: r.GetName()}
	}
	warmAt := time.Now().Add(warmUp)
	c := controllers.ForKind[*berthv1.Notification]{
		Kind: healthkind.Notification, Name: healthkind.Notification.Name,
		Apply: func(ctx context.Context, r *berthv1.Resource, spec *berthv1.Notification, status *berthv1.ResourceStatus) (time.Duration, error) {
			stored, _ := notifiers.LoadOrStore(keyOf(r), &notifier{tracker: tracker{ref: r.Ref(), warmAt: warmAt}})
			return s.notify(ctx, stored.(*notifier), r, spec, status), nil
		},
		Cleanup: func(_ context.Context, r *berthv1.Resource, _ *berthv1.Notification) error {
			notifiers.Delete(keyOf(r))
			return nil
		},
	}.Controller(s.Leader())
	c.Resync, c.Workers = 0, workers // each notification schedules its own next run
	c.Run(ctx)
}

// notify takes one step. A message is committed in the status before it is sent, and removed afterwards.
func (s *service) notify(ctx context.Context, n *notifier, r *berthv1.Resource, spec *berthv1.Notification, status *berthv1.ResourceStatus) (again time.Duration) {
	record := resource.Details(r, &berthv1.NotificationStatus{})
	if n.specRevision != r.GetSpecRevision() {
		n.specRevision, n.failure, n.next, n.retry, n.repeatAt = r.GetSpecRevision(), nil, time.Time{}, 0, time.Time{}
		record.EventRevision = max(record.GetEventRevision(), n.quietUntil) // the new spec does not apply to earlier events
	}
	// A record of the whole cluster must not reach a tenant, and is not resolved by a narrower view either.
	if box := record.GetOutbox(); box == nil || box.GetScope() == healthkind.ScopeCluster && spec.GetScope() != box.GetScope() {
		record.Outbox = &berthv1.NotificationOutbox{}
	}
	record.Outbox.Scope = spec.GetScope()
	n.queueEvents(s.Store, r, spec, record)
	to, err := s.destination(r, spec)
	again = poll
	switch pending := record.GetOutbox().GetPending(); {
	case spec.GetType() == healthkind.NotifyHeartbeat:
		interval := cmp.Or(spec.GetInterval().AsDuration(), defaultHeartbeat)
		if record.Outbox = nil; err == nil && !time.Now().Before(n.repeatAt) && s.call(ctx, n, r, to, nil) {
			n.repeatAt = time.Now().Add(interval)
		}
		again = max(time.Until(n.repeatAt), poll)
	case pending != nil:
		s.observe(ctx, n, r, spec, record) // the problems age meanwhile
		if to.Active = n.active(record); pending.GetId() == n.delivered || err == nil && s.call(ctx, n, r, to, pending) {
			n.delivered, record.Outbox.Pending, record.SentTime = pending.GetId(), nil, timestamppb.Now()
		}
	case s.compose(ctx, n, r, spec, record):
		again = time.Millisecond
	case spec.GetType() == healthkind.NotifyAlertmanager && err == nil && !time.Now().Before(n.repeatAt):
		if to.Active = n.active(record); len(to.Active) > 0 && s.call(ctx, n, r, to, newMessage(s.Store.View(), r)) {
			n.repeatAt = time.Now().Add(deliver.RefreshInterval)
		}
	}
	if again == poll && record.GetOutbox() != nil && record.GetOutbox().GetPending() == nil && n.failure == nil && len(n.raised)+len(n.gone) == 0 {
		again = min(max(spec.GetDelay().AsDuration()/4, poll), maxPoll)
	}
	if status.Details = resource.Encode(record); cmp.Or(err, n.failure) != nil {
		status.Ready, status.Reason = false, oneLine(cmp.Or(err, n.failure).Error())
	}
	return again
}

// call sends a message unless a failure is recent, and reports whether it was delivered.
func (s *service) call(ctx context.Context, n *notifier, r *berthv1.Resource, to deliver.Destination, m *berthv1.NotificationMessage) bool {
	if time.Now().Before(n.next) {
		return false
	}
	if to.Spec.GetScope() != healthkind.ScopeCluster {
		release, ok := s.calls.acquire(r.GetNamespace())
		if !ok {
			return false
		}
		defer release()
	}
	if s.Leadership.VerifyLeader(ctx) != nil { // a deposed leader must stay silent
		return false
	}
	if n.failure = to.Send(ctx, m); n.failure != nil && !errors.Is(n.failure, deliver.ErrPartial) {
		n.retry = min(max(2*n.retry, poll), maxRetry)
		n.next = time.Now().Add(n.retry)
		return false
	}
	n.retry = 0
	return true
}

// callCounts holds the number of calls in flight by namespace.
type callCounts struct {
	mu sync.Mutex
	of map[string]int
}

// acquire counts a call, unless the namespace has tenantCalls in flight.
func (c *callCounts) acquire(namespace string) (release func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[namespace] >= tenantCalls {
		return nil, false
	} else if c.of == nil {
		c.of = map[string]int{}
	}
	c.of[namespace]++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.of[namespace]--; c.of[namespace] == 0 {
			delete(c.of, namespace)
		}
	}, true
}

func (s *service) observe(ctx context.Context, n *notifier, r *berthv1.Resource, spec *berthv1.Notification, record *berthv1.NotificationStatus) (problems, recoveries []*berthv1.HealthProblem) {
	if spec.GetSeverity() == "none" && len(record.GetOutbox().GetAnnounced()) == 0 {
		n.raised, n.gone = nil, nil
		return nil, nil
	}
	a := audience{permissions: acl.All()}
	if spec.GetScope() != healthkind.ScopeCluster {
		a = audience{acl.Compile([]string{"viewer:" + r.GetNamespace()}, nil), r.GetNamespace()}
	}
	current := s.survey(ctx)
	return n.observe(time.Now(), spec, current.of(a), current.incomplete, record.GetOutbox().GetAnnounced())
}

// compose records a pending message if anything is due, and reports whether it has.
func (s *service) compose(ctx context.Context, n *notifier, r *berthv1.Resource, spec *berthv1.Notification, record *berthv1.NotificationStatus) bool {
	problems, recoveries := s.observe(ctx, n, r, spec, record)
	box := record.GetOutbox()
	// Job events cause at most one message per delay.
	if len(problems)+len(recoveries) == 0 && (len(box.GetEvents()) == 0 || time.Since(record.GetSentTime().AsTime()) < spec.GetDelay().AsDuration()) {
		return false
	}
	if box.Announced == nil {
		box.Announced = map[string]string{}
	}
	for _, p := range problems {
		box.Announced[p.GetId()] = p.GetSeverity()
	}
	for _, p := range recoveries {
		delete(box.Announced, p.GetId())
	}
	box.Pending, record.Sequence = newMessage(s.Store.View(), r), record.GetSequence()+1
	fill(box.GetPending(), problems, recoveries, box.GetEvents(), box.GetOmittedEvents())
	box.Events, box.OmittedEvents = nil, 0
	return true
}

// active returns the announced problems with their announced severities.
func (n *notifier) active(record *berthv1.NotificationStatus) (all []*berthv1.HealthProblem) {
	for id, severity := range record.GetOutbox().GetAnnounced() {
		p := resolved(id, severity)
		if now := n.present[id]; now != nil {
			p.Summary, p.Cause, p.NextStep, p.Group, p.Since = now.GetSummary(), now.GetCause(), now.GetNextStep(), now.GetGroup(), now.GetSince()
		}
		all = append(all, p)
	}
	return all
}

// destination returns where a notification sends its messages, with its secrets.
func (s *service) destination(r *berthv1.Resource, spec *berthv1.Notification) (deliver.Destination, error) {
	view := s.Store.View()
	to := deliver.Destination{Spec: spec, Egress: outbound.Policy(view, tenantChoosesAddress(view, r, spec))}
	if name := spec.GetCredentials(); name != "" {
		v, err := s.Keyring.Decrypt(view, view.Variable(r.GetNamespace(), name))
		if err != nil {
			return to, fmt.Errorf("reading variable %s: %w", name, err)
		} else if v == nil {
			return to, fmt.Errorf("variable %s does not exist; create it with berth var put", name)
		}
		to.Credentials = v.GetItems()
	}
	return to, to.Check()
}

// tenantChoosesAddress reports whether a tenant can decide where a notification sends its messages. The
// members of a project can replace a URL in a variable, even if an operator has created the notification.
func tenantChoosesAddress(view *state.View, r *berthv1.Resource, spec *berthv1.Notification) bool {
	inVariable := spec.GetType() != healthkind.NotifyMail && spec.GetUrl() == ""
	return r.GetByTenant() || inVariable && spec.GetScope() != healthkind.ScopeCluster && view.Authority() != nil
}

func (s *service) TestNotification(ctx context.Context, q *berthv1.TestNotificationRequest) (*berthv1.TestNotificationResponse, error) {
	view := s.Store.View()
	r := view.Resource(healthkind.Notification.Ref(rpc.NamespaceOf(q), q.GetName()))
	if r == nil {
		return nil, problem.New(problem.NotFound, "name", "notification %.80q not found", q.GetName()).WithRemedy("list them with %s notification", problem.Command("berth get"))
	}
	spec := healthkind.Notification.Spec(r)
	if spec.GetScope() == healthkind.ScopeCluster && rpc.PermissionsOf(ctx).Missing(acl.ClusterWrite) != 0 {
		return nil, rpc.CallerOf(ctx).Denied("name", acl.ClusterWrite, "")
	}
	m := newMessage(view, r)
	m.Test, m.Title = true, "test of notification "+m.GetNotification()
	to, err := s.destination(r, spec)
	if err == nil {
		err = to.Send(ctx, m)
	}
	if err != nil { // not Unavailable, which clients retry
		return nil, problem.New(problem.Conflict, "", "the test of notification %q has failed: %s", q.GetName(), oneLine(err.Error()))
	}
	return &berthv1.TestNotificationResponse{}, nil
}

// authorize keeps the problems of all namespaces from an operator who may not read them.
func authorize(ctx context.Context, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	if healthkind.Notification.Spec(&berthv1.Resource{Spec: set.GetSpec()}).GetScope() == healthkind.ScopeCluster && !rpc.PermissionsOf(ctx).Allows(acl.Read, rpc.AnyNamespace) {
		return rpc.CallerOf(ctx).Denied("scope", acl.Read, " in every namespace")
	}
	return nil
}
