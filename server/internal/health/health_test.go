package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/health/healthkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/acl"
)

var epoch = time.Date(2030, 1, 5, 0, 0, 0, 0, time.UTC) // a Saturday

// play observes problems every 5 s for 30 minutes with a delay of a minute, and returns the messages.
// problems returns names: "a" is a warning, "A" is the same problem when critical, and "a?" when settling.
func play(announced map[string]string, problems func(second int) string) (messages []string) {
	t := &tracker{ref: healthkind.Notification.Ref("default", "ops"), warmAt: epoch.Add(warmUp)}
	spec := &berthv1.Notification{Severity: healthkind.Warning, Delay: durationpb.New(time.Minute)}
	for second := 0; second < 1800; second += 5 {
		var all []feature.Problem
		for _, name := range strings.Fields(problems(second)) {
			all = append(all, feature.Problem{Kind: "node", Name: strings.ToLower(name[:1]), Check: "down", Critical: name < "a", Settling: len(name) > 1})
		}
		raised, gone := t.observe(epoch.Add(time.Duration(second)*time.Second), spec, findingsOf(all), false, announced)
		text := ""
		for _, p := range raised {
			announced[p.GetId()], text = p.GetSeverity(), text+" +"+p.GetName()
		}
		for _, p := range gone {
			delete(announced, p.GetId())
			text += " -" + p.GetName()
		}
		if text != "" {
			messages = append(messages, fmt.Sprint(second, text))
		}
	}
	return messages
}

func TestTracker(t *testing.T) {
	for name, c := range map[string]struct {
		inherited bool
		from      map[int]string
		want      string
	}{
		"a short fault is not sent":         {from: map[int]string{0: "a", 55: ""}},
		"a fault and its recovery":          {from: map[int]string{0: "a", 100: ""}, want: "60 +a, 160 -a"},
		"related faults are one message":    {from: map[int]string{0: "a", 20: "a b", 50: "a b c", 200: "c", 220: ""}, want: "80 +a +b +c, 260 -a -b -c"},
		"a stream of faults ends the wait":  {from: map[int]string{0: "a", 50: "a b", 75: "a b c", 100: "a b c d"}, want: "120 +a +b +c, 160 +d"},
		"a flap is not a recovery":          {from: map[int]string{0: "a", 100: "", 150: "a"}, want: "60 +a"},
		"a fast flap is sent, once":         {from: map[int]string{0: "a", 40: "", 50: "a", 90: "", 100: "a", 140: ""}, want: "60 +a, 200 -a"},
		"separate short faults are not":     {from: map[int]string{0: "a", 40: "", 200: "a", 240: ""}},
		"a slow flap is held":               {from: map[int]string{0: "a", 120: "", 240: "a", 360: "", 480: "a", 600: ""}, want: "60 +a, 180 -a, 300 +a, 1500 -a"},
		"a transition changes nothing":      {from: map[int]string{0: "a b?", 100: "a? b?", 400: "a"}, want: "60 +a"},
		"only an escalation is sent again":  {from: map[int]string{0: "a", 100: "A", 200: "a", 300: "A"}, want: "60 +a, 160 +a"},
		"a new leader repeats nothing":      {inherited: true, from: map[int]string{0: "", 120: "a"}},
		"a new leader sends the recoveries": {inherited: true, from: map[int]string{0: ""}, want: "240 -a"},
	} {
		announced, current := map[string]string{}, ""
		if c.inherited {
			announced["node//a/down"] = healthkind.Warning
		}
		got := play(announced, func(second int) string {
			if next, ok := c.from[second]; ok {
				current = next
			}
			return current
		})
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// However many problems there are, the status fits in a log entry, and a later critical one is still named.
func TestRecordIsBounded(t *testing.T) {
	tr, spec := &tracker{ref: healthkind.Notification.Ref("default", "ops")}, &berthv1.Notification{Severity: healthkind.Warning}
	box := &berthv1.NotificationOutbox{Announced: map[string]string{}}
	space := maxQueued
	box.Events = fitting(slices.Repeat([]*berthv1.JobEvent{{Type: "failed", Namespace: "a", Job: "j", Version: 1, Reason: "r"}}, 1000), eventBytes, &space)
	var all []feature.Problem
	add := func(n int, critical bool, text string) *berthv1.NotificationMessage {
		for range n {
			all = append(all, feature.Problem{Kind: "job", Namespace: "shop", Name: fmt.Sprint("j", len(all)), Check: "health", Critical: critical, Summary: text, Cause: text, Since: epoch})
		}
		raised, _ := tr.observe(epoch, spec, findingsOf(all), false, box.GetAnnounced())
		for _, p := range raised {
			box.Announced[p.GetId()] = p.GetSeverity()
		}
		box.Pending = &berthv1.NotificationMessage{}
		fill(box.GetPending(), raised, nil, nil, 0)
		if size := proto.Size(resource.Encode(&berthv1.NotificationStatus{Outbox: box})); size > fsm.MaxEntry-4<<10 {
			t.Errorf("the status has %d bytes", size)
		}
		return box.GetPending()
	}
	if m := add(5000, false, strings.Repeat("𝄞", 1000)); m.GetOmitted() == 0 || box.GetAnnounced()["notification/default/ops/more"] != healthkind.Warning {
		t.Errorf("%d problems are omitted, and %d announced", m.GetOmitted(), len(box.GetAnnounced()))
	}
	if m := add(1, true, "is down"); m.GetTitle() != "critical: job shop/j5000 is down" {
		t.Error(m.GetTitle())
	}
	if add(5000, true, ""); box.GetAnnounced()["notification/default/ops/more"] != healthkind.Critical {
		t.Error("the omitted critical problems are not announced")
	}
}

func TestAudiences(t *testing.T) {
	s := &survey{
		findings: findingsOf([]feature.Problem{
			{Kind: "job", Namespace: "shop", Name: "web", Check: "health"}, {Kind: "job", Namespace: "lab", Name: "a/b", Check: "health", Critical: true},
			{Kind: "node", Name: "n1", Check: "down"}, {Kind: "load_balancer", Namespace: "shop", Name: "lb", Check: "ready"},
			{Kind: "job", Namespace: "shop", Name: "berth-lb-lb", Check: "health", Owner: "load_balancer/lb"},
		}),
		silences: []silence{
			{"lab", "all", &berthv1.Silence{Match: []string{"*"}}},
			{"ops", "shop", &berthv1.Silence{Scope: healthkind.ScopeCluster, Match: []string{"job/*/web/*"}}},
		},
	}
	for want, a := range map[string]audience{
		"a/b n1 web(ops/shop) lb": {permissions: acl.Compile([]string{"viewer"}, nil)},
		"web lb":                  {permissions: acl.Compile([]string{"developer:shop"}, nil)},
		"a/b(lab/all)":            {acl.All(), "lab"},
		"":                        {},
	} {
		var got []string
		for _, f := range s.of(a) {
			if p := resolved(f.GetId(), ""); !f.settling {
				got = append(got, strings.TrimSuffix(p.GetName()+"("+f.GetSilencedBy()+")", "()"))
			}
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestMaintenanceWindow(t *testing.T) {
	s := &berthv1.Silence{Schedule: "0 22 * * 6", Duration: durationpb.New(4 * time.Hour), TimeZone: "Europe/Berlin", Until: "2030-01-19T00:00:00Z"}
	const week = 7 * 24 * time.Hour
	for after, want := range map[time.Duration]bool{
		21*time.Hour - time.Second: false, 21 * time.Hour: true, 25*time.Hour - time.Second: true, 25 * time.Hour: false, week + 22*time.Hour: true, 2*week + 22*time.Hour: false,
	} {
		if inEffect(s, epoch.Add(after)) != want {
			t.Errorf("after %s: want %t", after, want)
		}
	}
}

func TestUsersTextIsOneLine(t *testing.T) {
	p := problemOf(feature.Problem{Kind: "node", Name: "n\r\n1", Check: "a/b", Summary: "is\x1b[2J down", Cause: "x\u2028y\xff\u202e"})
	if got := p.GetId() + "|" + p.GetSummary() + "|" + p.GetCause(); got != "node//n  1/a:b|node n  1 is [2J down|x y\ufffd" {
		t.Errorf("%q", got)
	}
}

// An Alertmanager keeps the last real text of an alert whose problem is settling.
func TestSettlingTextIsNotSent(t *testing.T) {
	n, spec := &notifier{tracker: tracker{ref: healthkind.Notification.Ref("default", "ops")}}, &berthv1.Notification{Severity: healthkind.Warning}
	record := &berthv1.NotificationStatus{Outbox: &berthv1.NotificationOutbox{Announced: map[string]string{"ceph//default/filling": healthkind.Warning}}}
	for _, step := range []struct{ summary, want string }{{"0 min", "ceph default (filling)"}, {"3 days", "ceph default 3 days"}, {"0 min", "ceph default 3 days"}} {
		p := feature.Problem{Kind: "ceph", Name: "default", Check: "filling", Summary: step.summary, Settling: step.summary == "0 min"}
		_, gone := n.observe(epoch, spec, findingsOf([]feature.Problem{p}), false, record.GetOutbox().GetAnnounced())
		if got := n.active(record)[0].GetSummary(); got != step.want || len(gone) > 0 {
			t.Errorf("got %q and %v, want %q", got, gone, step.want)
		}
	}
}

func TestOwnersWarningDoesNotHideItsJob(t *testing.T) {
	all := findingsOf([]feature.Problem{
		{Kind: "vm", Namespace: "shop", Name: "db", Check: "backup"}, {Kind: "job", Namespace: "shop", Name: "db", Check: "health", Critical: true, Owner: "vm/db"},
	})
	if all[0].GetKind() != "job" || all[0].settling {
		t.Errorf("%v", all)
	}
}

func TestTitleNamesTheRack(t *testing.T) {
	var problems []*berthv1.HealthProblem
	for _, f := range findingsOf([]feature.Problem{
		{Kind: "ceph", Name: "default", Critical: true}, {Kind: "node", Name: "a", Critical: true, Group: "rack r1"}, {Kind: "node", Name: "b", Critical: true, Group: "rack r1"},
	}) {
		problems = append(problems, f.HealthProblem)
	}
	if got := title(problems, nil, nil, 0); got != "critical: 2 problems in rack r1, and 1 more" {
		t.Error(got)
	}
}

func TestPatternsThatCannotMatch(t *testing.T) {
	for pattern, want := range map[string]string{ // as the silence of namespace shop, and of the cluster
		"*": "ok ok", "job/*": "ok ok", "job/shop/*": "ok ok", "job/sh*": "ok ok", "*//n1/*": "ok ok",
		"job/lab/*": "no ok", "node//n1/*": "no ok", "node/*": "no ok", "storage_pool//fast/full": "no ok", "node/n1/*": "no no", "ceph/default*": "no no",
	} {
		word := map[bool]string{true: "ok", false: "no"}
		if got := word[checkPattern(pattern, "shop", false) == nil] + " " + word[checkPattern(pattern, "shop", true) == nil]; got != want {
			t.Errorf("%s: %s, want %s", pattern, got, want)
		}
	}
}

func TestOneTenantCannotOccupyAllWorkers(t *testing.T) {
	var c callCounts
	var release func()
	for range tenantCalls {
		release, _ = c.acquire("shop")
	}
	_, more := c.acquire("shop")
	_, other := c.acquire("lab")
	release()
	if _, again := c.acquire("shop"); more || !other || !again {
		t.Error(more, other, again)
	}
}

func TestJobEvents(t *testing.T) {
	store, revision := state.NewSized(512), uint64(1)
	put := func(namespace, name string, status berthv1.Job_Status, reason string) {
		revision++
		store.Update(revision, epoch, func(tx *state.Tx) {
			tx.PutJob(&berthv1.Job{Namespace: namespace, Name: name, Version: 1, Status: status, StatusReason: reason, ModifyRevision: revision})
		})
	}
	r, spec := &berthv1.Resource{Namespace: "shop", SpecRevision: 1}, &berthv1.Notification{JobEvents: []string{"failed", "completed"}}
	n, record := &notifier{}, &berthv1.NotificationStatus{}
	take := func() (got []string) {
		record.Outbox = &berthv1.NotificationOutbox{}
		n.queueEvents(store, r, spec, record)
		for _, e := range record.GetOutbox().GetEvents() {
			got = append(got, e.GetJob()+" "+e.GetType())
		}
		return got
	}
	expect := func(step string, want ...string) {
		t.Helper()
		if got := take(); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", step, got, want)
		}
	}
	put("shop", "a", berthv1.Job_dead, "1 instance failed")
	put("shop", "a", berthv1.Job_pending, "")
	put("lab", "other", berthv1.Job_dead, "1 instance failed")
	expect("resubmitted", "a failed")
	put("shop", "a", berthv1.Job_dead, berthv1.JobStatusComplete)
	r.SpecRevision = revision + 1
	expect("the notification is edited", "a completed")
	put("shop", "a", berthv1.Job_dead, berthv1.JobStatusComplete)
	before := record.GetEventRevision()
	if expect("a finished job changes"); record.GetEventRevision() != before {
		t.Error("the record changes without an event")
	}
	n = &notifier{}
	expect("a new leader")
	for i := range 1000 { // more than the store remembers
		put("shop", fmt.Sprint("b", i), berthv1.Job_dead, berthv1.JobStatusComplete)
	}
	put("shop", "z", berthv1.Job_dead, "1 instance failed")
	if got := take(); got[0] != "z failed" || len(got)+int(record.GetOutbox().GetOmittedEvents()) < 1001 || len(got) > 100 {
		t.Errorf("a burst: %q, and %d more", got, record.GetOutbox().GetOmittedEvents())
	}
	expect("after the burst")
}
