package timeshare

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/workload/autoscale"
)

// noon is on the day before Berlin changes to summer time.
var noon = time.Date(2027, 3, 27, 12, 0, 0, 0, time.UTC)

// office returns a time share whose side day has had the turn since noon.
func office(spec *berthv1.TimeShare) *share {
	if spec.Sides == nil {
		spec.Sides = []*berthv1.TimeShareSide{{Name: "day"}, {Name: "night"}}
	}
	return &share{
		spec: spec, turn: &berthv1.TimeShareTurn{Side: "day", StartTime: timestamppb.New(noon)},
		sides: []*side{{name: "day", present: true, desired: 1, inService: 1}, {name: "night", present: true, desired: 1, onStandby: 1}},
	}
}

// scheduled gives day the turn from 07:00 to 21:00 in Berlin.
func scheduled(onDemand bool) *berthv1.TimeShare {
	return &berthv1.TimeShare{OnDemand: onDemand, Sides: []*berthv1.TimeShareSide{
		{Name: "day", Schedules: []*berthv1.TimeSharePeriod{{Cron: "0 7 * * *", Duration: durationpb.New(14 * time.Hour), TimeZone: "Europe/Berlin"}}}, {Name: "night"},
	}}
}

func decideAt(t *share, now time.Time) decision { return decide(t, planAt(t.spec, now), now, noon) }

func TestScheduleFollowsTheTimeZone(t *testing.T) {
	s, now := office(scheduled(false)), noon
	for _, want := range []string{"day 27 20:00", "night 28 05:00", "day 28 19:00"} {
		d := decideAt(s, now)
		if s.turn, now = d.turn, d.again; d.turn.GetSide()+now.Format(" 02 15:04") != want {
			t.Fatalf("%s until %s, want %s", d.turn.GetSide(), now, want)
		}
	}
}

func TestOverlappingAndEndlessPeriods(t *testing.T) {
	spec := scheduled(false)
	spec.Sides[1].Schedules = []*berthv1.TimeSharePeriod{{Cron: "0 * * * *", Duration: durationpb.New(time.Hour)}}
	if p := planAt(spec, noon); p.side != "day" || p.next != "night" || !p.until.Equal(noon.Add(8*time.Hour)) {
		t.Errorf("overlapping: %+v", p)
	}
	spec.Sides[0].Schedules = nil
	if p := planAt(spec, noon); p.side != "night" || p.next != "night" || !p.until.After(noon) {
		t.Errorf("endless: %+v", p)
	}
}

func TestCommandPrecedesTheSchedule(t *testing.T) {
	s := office(scheduled(false))
	command := func(q *berthv1.SwitchTimeShareRequest) {
		t.Helper()
		var err error
		if s.turn, err = commanded(s, q, q.GetSide(), noon); err != nil {
			t.Fatal(err)
		}
	}
	want := func(after time.Duration, side string) {
		t.Helper()
		if d := decideAt(s, noon.Add(after)); d.turn.GetSide() != side {
			t.Errorf("after %s: %v, want %s", after, d.turn, side)
		}
	}
	command(&berthv1.SwitchTimeShareRequest{})
	want(7*time.Hour, "night")
	want(9*time.Hour, "night")
	want(18*time.Hour, "day")
	command(&berthv1.SwitchTimeShareRequest{Side: "night", Hold: durationpb.New(time.Hour)})
	want(59*time.Minute, "night")
	want(time.Hour, "day")
	command(&berthv1.SwitchTimeShareRequest{Resume: true})
	want(0, "day")
}

func TestNoSwitchToASideThatCannotServe(t *testing.T) {
	s, evening := office(scheduled(false)), noon.Add(9*time.Hour)
	s.sides[1].onStandby = 0
	if d := decideAt(s, evening); d.turn != s.turn || d.waiting != s.sides[1] {
		t.Errorf("decision: %+v", d)
	}
	if _, err := commanded(s, &berthv1.SwitchTimeShareRequest{}, "", noon); err == nil || !strings.Contains(err.Error(), "both sides would be out of service") {
		t.Errorf("command: %v", err)
	}
	if turn, err := commanded(s, &berthv1.SwitchTimeShareRequest{Force: true}, "", noon); err != nil || turn.GetSide() != "night" {
		t.Errorf("forced command: %v, %v", turn, err)
	}
	if _, err := commanded(s, &berthv1.SwitchTimeShareRequest{}, "dusk", noon); err == nil || !strings.Contains(err.Error(), `no side "dusk"`) {
		t.Errorf("unknown side: %v", err)
	}
	if s.sides[0].present = false; decideAt(s, noon).turn.GetSide() != "night" {
		t.Error("a side whose jobs are stopped keeps the turn")
	}
}

func TestDemand(t *testing.T) {
	now := noon.Add(time.Hour)
	requests := func(ago time.Duration, rate float64) autoscale.Demand {
		return autoscale.Demand{Routed: true, Last: now.Add(-ago), Rate: rate}
	}
	idle := autoscale.Demand{Routed: true}
	for name, c := range map[string]struct {
		day, night autoscale.Demand
		want       string
	}{
		"no requests":                {idle, idle, "day"},
		"only the resting side":      {idle, requests(0, 0), "night"},
		"an old request":             {idle, requests(time.Minute, 0), "day"},
		"both, the active is busier": {requests(0, 5), requests(0, 1), "day"},
		"both, about equally":        {requests(0, 10), requests(0, 12), "day"},
		"both, the other is busier":  {requests(0, 1), requests(0, 5), "night"},
		"a silent load balancer":     {autoscale.Demand{Routed: true, Unknown: true}, requests(0, 5), "day"},
		"background work waits":      {requests(4*time.Minute, 0), autoscale.Demand{}, "day"},
		"background work resumes":    {requests(5*time.Minute, 0), autoscale.Demand{}, "night"},
		"background work yields":     {autoscale.Demand{}, requests(0, 0), "night"},
	} {
		s := office(&berthv1.TimeShare{OnDemand: true})
		if s.sides[0].demand, s.sides[1].demand = c.day, c.night; decideAt(s, now).turn.GetSide() != c.want {
			t.Errorf("%s: the turn is not %s's", name, c.want)
		}
	}
	s := office(scheduled(true))
	if s.sides[0].demand, s.sides[1].demand = idle, requests(0, 5); decideAt(s, now).turn != s.turn {
		t.Error("demand ended a scheduled turn")
	}
	s.spec = &berthv1.TimeShare{OnDemand: true}
	if d := decide(s, plan{}, now, now.Add(-time.Second)); d.turn != s.turn || !d.again.After(now) {
		t.Errorf("a new leader, which has no report for the active side yet: %+v", d)
	}
}

func TestDemandNeverShortensATurn(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		least := time.Duration(rapid.IntRange(1, 600).Draw(t, "min_turn")) * time.Second
		s, now := office(&berthv1.TimeShare{OnDemand: true, MinTurn: durationpb.New(least)}), noon
		for range 50 {
			now = now.Add(time.Duration(rapid.IntRange(0, 120).Draw(t, "step")) * time.Second)
			for _, side := range s.sides {
				if side.demand.Routed = rapid.Bool().Draw(t, "routed"); rapid.Bool().Draw(t, "busy") {
					side.demand.Last, side.demand.Rate = now, rapid.Float64Range(0, 9).Draw(t, "rate")
				}
			}
			d := decideAt(s, now)
			if lasted := now.Sub(s.turn.GetStartTime().AsTime()); d.turn != s.turn && lasted < least || !d.again.IsZero() && !d.again.After(now) {
				t.Fatalf("after %s: %+v", lasted, d)
			}
			s.turn = d.turn
		}
	})
}
