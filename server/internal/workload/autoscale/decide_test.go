package autoscale

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

var epoch = time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)

// simulation runs decide against instances that share a CPU load. An instance is pending for 4 s,
// and then burns its whole request for 20 s before it serves. Samples have 8% noise.
type simulation struct {
	group     *berthv1.Group
	memory    memory
	now       time.Time
	rng       *rand.Rand
	created   []time.Time
	capacity  int            // instances that can be placed
	silent    func(int) bool // whether an instance's samples are lost
	protected bool
	floor     uint32
	last      decision
	changes   []change
}

type change struct {
	at       time.Duration
	from, to uint32
}

// newSimulation returns a group in which one instance should handle 500 millicores.
func newSimulation(count, lowest, highest uint32) *simulation {
	s := &simulation{now: epoch, rng: rand.New(rand.NewPCG(1, 2)), capacity: 1000, silent: func(int) bool { return false }, group: &berthv1.Group{
		Name: "g", Count: &count, Tasks: []*berthv1.Task{{Resources: &berthv1.Resources{CpuMilli: 1000}}},
		Scaling: &berthv1.Scaling{Min: lowest, Max: highest, Targets: []*berthv1.ScalingTarget{{Metric: "cpu", Percent: 50}}},
	}}
	s.created = slices.Repeat([]time.Time{epoch.Add(-time.Hour)}, int(count))
	return s
}

func (s *simulation) running(load float64) (running []instance) {
	const pending, startup = 4 * time.Second, 20 * time.Second
	serving := 0
	for _, at := range s.created {
		if s.now.Sub(at) >= pending+startup {
			serving++
		}
	}
	for i, at := range s.created {
		uptime, cpu := s.now.Sub(at)-pending, 1000.0
		if uptime < 0 {
			continue
		} else if uptime >= startup {
			cpu = min(1000, load/float64(serving)*(0.92+0.16*s.rng.Float64()))
		}
		running = append(running, instance{
			sample: telemetry.Sample{CPUMilli: uint32(cpu)}, measured: !s.silent(i), starting: uptime < warmup(s.group.GetScaling()),
		})
	}
	return running
}

func (s *simulation) run(d time.Duration, load func(elapsed time.Duration) float64) {
	calendar := NewCalendar(s.group.GetScaling())
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(interval) {
		o := observation{now: s.now, group: s.group, bounds: calendar.At(s.now), protected: s.protected, rolloutFloor: s.floor}
		for _, t := range s.group.GetScaling().GetTargets() {
			o.measurements = append(o.measurements, measureUsage(s.group, t, s.running(load(s.now.Sub(epoch)))))
		}
		s.last, s.memory = decide(o, s.memory)
		if count := s.last.count; count != s.count() {
			s.changes = append(s.changes, change{s.now.Sub(epoch), s.count(), count})
			s.group.Count = &count
		}
		placed := min(int(s.count()), s.capacity)
		for len(s.created) < placed {
			s.created = append(s.created, s.now)
		}
		s.created = s.created[:placed]
	}
}

func (s *simulation) count() uint32 { return s.group.GetCount() }

func constant(load float64) func(time.Duration) float64 {
	return func(time.Duration) float64 { return load }
}

func (s *simulation) want(t *testing.T, lowest, highest uint32, reason string) {
	t.Helper()
	if s.count() < lowest || s.count() > highest || !strings.Contains(s.last.reason, reason) {
		t.Fatalf("at %s: %d instances (%s), want %d to %d (%s); changes: %v", s.now.Sub(epoch), s.count(), s.last.reason, lowest, highest, reason, s.changes)
	}
}

// wantReversals fails if the count changed direction more often than the load did.
func (s *simulation) wantReversals(t *testing.T, limit int) {
	t.Helper()
	n := 0
	for i := 1; i < len(s.changes); i++ {
		if a, b := s.changes[i-1], s.changes[i]; (a.to > a.from) != (b.to > b.from) {
			n++
		}
	}
	if n > limit {
		t.Errorf("the count changed direction %d times, want at most %d: %v", n, limit, s.changes)
	}
}

func TestStepLoad(t *testing.T) {
	s := newSimulation(2, 1, 50)
	s.run(10*time.Minute, constant(900))
	s.want(t, 2, 2, "fits")
	s.run(interval, constant(6000))
	s.want(t, 4, 4, "cpu needs 4") // saturated instances show only twice the target
	s.run(2*time.Minute, constant(6000))
	s.want(t, 12, 13, "")
	settled := len(s.changes)
	s.run(time.Hour, constant(6000))
	if len(s.changes) != settled {
		t.Errorf("a constant load changed the count: %v", s.changes[settled:])
	}
	s.run(4*time.Minute, constant(900))
	s.want(t, 12, 13, "can drop in 1m")
	s.run(time.Minute+interval, constant(900))
	s.want(t, 2, 2, "")
	s.wantReversals(t, 1)
}

func TestSpikes(t *testing.T) {
	s := newSimulation(2, 1, 50)
	s.run(time.Hour, func(elapsed time.Duration) float64 {
		if elapsed%(4*time.Minute) < 20*time.Second {
			return 3800
		}
		return 400
	})
	s.want(t, 8, 8, "")
	s.wantReversals(t, 0)
	s.run(5*time.Minute, constant(400))
	s.want(t, 1, 1, "")
}

func TestDailyLoad(t *testing.T) {
	s := newSimulation(2, 2, 50)
	load := func(elapsed time.Duration) float64 { return 5400 - 4600*math.Cos(2*math.Pi*elapsed.Hours()/24) }
	for range 48 {
		s.run(time.Hour, load)
		need := load(s.now.Sub(epoch)) / 500
		s.want(t, uint32(need/1.1), uint32(need*1.25)+1, "")
	}
	s.wantReversals(t, 3)
}

func TestLoadAtABoundaryDoesNotFlap(t *testing.T) {
	for need := 1.0; need <= 12; need += 0.1 {
		s := newSimulation(uint32(need), 1, 50)
		s.group.Scaling.Stabilization = durationpb.New(time.Minute)
		s.run(time.Hour, constant(500*need))
		if len(s.changes) > 2 { // noise can add an instance too many, which is removed once
			t.Errorf("a need of %.1f caused the changes %v", need, s.changes)
		}
	}
}

func TestMissingData(t *testing.T) {
	s := newSimulation(8, 1, 50)
	s.silent = func(int) bool { return true }
	s.run(time.Hour, constant(100))
	s.want(t, 8, 8, "no current sample from 8 of 8")
	s.silent = func(i int) bool { return i == 3 }
	s.run(time.Hour, constant(100))
	s.want(t, 8, 8, "cpu is unknown")
	s.run(interval, constant(8000))
	s.want(t, 13, 14, "cpu needs") // the others suffice to scale up

	before := s.count()
	s.silent = func(int) bool { return s.now.Minute()%4 == 0 }
	s.run(time.Hour, constant(100))
	s.want(t, before, before, "")
	s.silent = func(int) bool { return false }
	s.run(5*time.Minute+interval, constant(100))
	s.want(t, 1, 1, "")
	s.wantReversals(t, 1)
}

func TestStartingAndUnplacedInstancesCauseNoGrowth(t *testing.T) {
	s := newSimulation(2, 1, 50)
	s.run(10*time.Minute, constant(1700))
	if want := []change{{0, 2, 4}}; !slices.Equal(s.changes, want) {
		t.Errorf("changes: %v, want %v", s.changes, want)
	}
	s.capacity = 4
	s.run(time.Hour, constant(100_000))
	s.want(t, 8, 8, "")
	s.run(6*time.Minute, constant(400))
	s.want(t, 1, 1, "") // unplaced instances are not missing data
}

func TestNewLeaderWaitsAWholeWindow(t *testing.T) {
	s := newSimulation(8, 1, 50)
	s.run(4*time.Minute, constant(100))
	s.memory = memory{}
	s.run(5*time.Minute, constant(100))
	s.want(t, 8, 8, "stabilizing")
	s.run(interval, constant(100))
	s.want(t, 1, 1, "at most 1 instance for 5m")
}

func TestCountSetByAUserLastsAWindow(t *testing.T) {
	s := newSimulation(1, 1, 50)
	s.run(time.Hour, constant(100))
	s.group.Count = new(uint32(6))
	s.run(5*time.Minute, constant(100))
	s.want(t, 6, 6, "")
	s.run(time.Minute, constant(100))
	s.want(t, 1, 1, "")
}

func TestHolds(t *testing.T) {
	s := newSimulation(2, 0, 3)
	s.run(5*time.Minute, constant(9000))
	if s.want(t, 3, 3, "limited to max 3"); !s.last.atMax {
		t.Error("atMax is not set")
	}
	s.protected = true
	s.run(time.Hour, constant(0))
	s.want(t, 3, 3, "protected")
	s.protected, s.floor = false, 2
	s.run(time.Hour, constant(0))
	s.want(t, 2, 2, "rollout")
	s.floor = 0
	s.run(time.Hour, constant(0))
	s.want(t, 1, 1, "could wake")
}

func schedule(name, cron string, d time.Duration, lowest, highest *uint32) *berthv1.ScalingSchedule {
	return &berthv1.ScalingSchedule{Name: name, Cron: cron, Duration: durationpb.New(d), TimeZone: "Europe/Berlin", Min: lowest, Max: highest}
}

func TestSchedulesWithoutTargets(t *testing.T) {
	s := newSimulation(1, 1, 5)
	s.group.Scaling.Targets = nil
	s.group.Scaling.Schedules = []*berthv1.ScalingSchedule{
		schedule("day", "0 8 * * *", 10*time.Hour, new(uint32(8)), new(uint32(9))), schedule("off", "0 22 * * *", time.Hour, nil, new(uint32(0))),
	}
	s.run(24*time.Hour, constant(0))
	if want := []change{{7 * time.Hour, 1, 8}, {17 * time.Hour, 8, 1}, {21 * time.Hour, 1, 0}, {22 * time.Hour, 0, 1}}; !slices.Equal(s.changes, want) {
		t.Errorf("changes: %v, want %v", s.changes, want)
	}
}

func TestCalendarFollowsDaylightSaving(t *testing.T) {
	c := NewCalendar(&berthv1.Scaling{Min: 1, Max: 9, Schedules: []*berthv1.ScalingSchedule{
		schedule("early", "30 2 * * *", 20*time.Minute, new(uint32(2)), nil),
		schedule("day", "0 8 * * *", time.Hour, new(uint32(3)), nil),
		schedule("overlap", "30 8 * * *", time.Hour, new(uint32(4)), nil),
	}})
	for at, want := range map[string]string{
		"2027-03-27 06:59": "", "2027-03-27 07:00": "day", "2027-03-27 07:45": "day", "2027-03-27 08:00": "overlap", "2027-03-27 08:30": "",
		"2027-03-28 00:59": "", "2027-03-28 01:00": "early", "2027-03-28 01:20": "", // 02:30 is skipped
		"2027-03-28 06:00": "day",
		"2027-10-31 00:30": "early", "2027-10-31 01:30": "", // 02:30 occurs twice
	} {
		now, _ := time.Parse("2006-01-02 15:04", at)
		if got := c.At(now); got.Schedule != want {
			t.Errorf("%s UTC: %+v, want schedule %q", at, got, want)
		}
	}
}

// TestDecisionInvariants feeds arbitrary observations to decide.
func TestDecisionInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := Bounds{Min: rapid.Uint32Range(0, 2).Draw(t, "min"), Max: rapid.Uint32Range(2, 20).Draw(t, "max")}
		target := &berthv1.ScalingTarget{Metric: "requests", PerInstance: 1}
		g := &berthv1.Group{Count: new(max(b.Min, 1)), Scaling: &berthv1.Scaling{Stabilization: durationpb.New(time.Minute), IdleAfter: durationpb.New(time.Minute)}}
		now, m, lastUp, lastWork := epoch, memory{}, epoch, time.Time{}
		for range 100 {
			now = now.Add(time.Duration(rapid.IntRange(1, 40).Draw(t, "step")) * time.Second)
			rate := rapid.SampledFrom([]float64{0, 0, 0, 0.5, 3, 7.5, 1e300}).Draw(t, "rate")
			missing := rapid.SampledFrom([]string{"", "", "", "", "lost"}).Draw(t, "missing")
			if rate > 0 {
				lastWork = now
			}
			var d decision
			d, m = decide(observation{
				now: now, group: g, bounds: b, measurements: []measurement{measureTotal(g, target, &rate, missing)},
				activity: activity{observable: true, known: missing == "", last: lastWork},
			}, m)
			switch {
			case d.count < b.Min || d.count > b.Max || d.reason == "":
				t.Fatalf("%+v with bounds %+v", d, b)
			case d.count < g.GetCount() && (missing != "" || now.Sub(lastUp) < time.Minute):
				t.Fatalf("%+v from %d, %s after scaling up; missing: %q", d, g.GetCount(), now.Sub(lastUp), missing)
			case float64(d.count)*(1+tolerance) < min(rate, float64(b.Max)):
				t.Fatalf("%+v for a rate of %g", d, rate)
			case d.count > g.GetCount():
				lastUp = now
			}
			g.Count, g.StandbyCount = &d.count, d.standby
		}
	})
}

func TestMeasureMemoryAndGPU(t *testing.T) {
	g := &berthv1.Group{Tasks: []*berthv1.Task{
		{Resources: &berthv1.Resources{MemoryMib: 100}}, {Resources: &berthv1.Resources{MemoryMib: 900}, Lifecycle: &berthv1.Lifecycle{}},
	}}
	running := []instance{
		{measured: true, sample: telemetry.Sample{MemoryMiB: 90, GPUPercent: 100}}, {measured: true, sample: telemetry.Sample{MemoryMiB: 60, GPUPercent: -1}},
	}
	if m := measureUsage(g, &berthv1.ScalingTarget{Metric: "memory", Percent: 50}, running); instances(m.GetNeeded()) != 3 || m.GetValue() != 75 || m.GetMissing() != "" {
		t.Errorf("memory: %v", m)
	}
	if m := measureUsage(g, &berthv1.ScalingTarget{Metric: "gpu", Percent: 50}, running); m.GetNeeded() != 2 || m.GetMissing() == "" {
		t.Errorf("gpu: %v", m)
	}
}
