package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/fsm"
	"github.com/berthd/berth/server/internal/feature"
	"github.com/berthd/berth/server/internal/security/acl"
)

var epoch = time.Date(2030, 1, 5, 0, 0, 0, 0, time.UTC) // a Saturday

// play observes problems every 5 s for 10 minutes with a delay of a minute, and returns the messages.
// problems returns names: "a" is a warning, "A" is the same problem when critical, and "a?" when settling.
func play(announced map[string]string, problems func(second int) string) (messages []string) {
	t := &tracker{ref: resource.Notification.Ref("default", "ops"), warmAt: epoch.Add(warmUp)}
	spec := &berthv1.Notification{Severity: resource.Warning, Delay: durationpb.New(time.Minute)}
	for second := 0; second < 600; second += 5 {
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
		"a transition changes nothing":      {from: map[int]string{0: "a b?", 100: "a? b?", 400: "a"}, want: "60 +a"},
		"only an escalation is sent again":  {from: map[int]string{0: "a", 100: "A", 200: "a", 300: "A"}, want: "60 +a, 160 +a"},
		"a new leader repeats nothing":      {inherited: true, from: map[int]string{0: "", 120: "a"}},
		"a new leader sends the recoveries": {inherited: true, from: map[int]string{0: ""}, want: "240 -a"},
	} {
		announced, current := map[string]string{}, ""
		if c.inherited {
			announced["node//a/down"] = resource.Warning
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
	tr, spec := &tracker{ref: resource.Notification.Ref("default", "ops")}, &berthv1.Notification{Severity: resource.Warning}
	box := &berthv1.NotificationOutbox{Announced: map[string]string{}}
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
		fill(box.GetPending(), raised, nil, nil)
		if size := proto.Size(resource.Encode(&berthv1.NotificationStatus{Outbox: box})); size > fsm.MaxEntry-4<<10 {
			t.Errorf("the status has %d bytes", size)
		}
		return box.GetPending()
	}
	if m := add(5000, false, strings.Repeat("𝄞", 1000)); m.GetOmitted() == 0 || box.GetAnnounced()["notification/default/ops/more"] != resource.Warning {
		t.Errorf("%d problems are omitted, and %d announced", m.GetOmitted(), len(box.GetAnnounced()))
	}
	if m := add(1, true, "is down"); m.GetTitle() != "critical: job shop/j5000 is down" {
		t.Error(m.GetTitle())
	}
	if add(5000, true, ""); box.GetAnnounced()["notification/default/ops/more"] != resource.Critical {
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
			{"ops", "shop", &berthv1.Silence{Scope: resource.ScopeCluster, Match: []string{"job/*/web/*"}}},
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
