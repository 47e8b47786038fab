package runner

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestHealthTracker replays observations to the health tracker. Each has a time in seconds, the healthy
// run ("" if none), whether the allocation has terminated, and the job version.
func TestHealthTracker(t *testing.T) {
	type observation struct {
		at      int
		run     string
		ended   bool
		version uint64
	}
	base := time.Unix(1000, 0)
	s := &healthStrategy{minHealthy: 10 * time.Second, deadline: 60 * time.Second}
	for _, tc := range []struct {
		name        string
		s           *healthStrategy
		observation []observation
		want        berthv1.Alloc_Health
		wake        int // in seconds; 0 means never
	}{
		{"begins", s, []observation{{0, "", false, 1}}, berthv1.Alloc_undecided, 60},
		{"healthy", s, []observation{{0, "", false, 1}, {5, "a", false, 1}}, berthv1.Alloc_undecided, 15},
		{"healthy for long enough", s, []observation{{0, "", false, 1}, {5, "a", false, 1}, {15, "a", false, 1}}, berthv1.Alloc_healthy, 0},
		{"not long enough", s, []observation{{0, "", false, 1}, {5, "a", false, 1}, {14, "a", false, 1}}, berthv1.Alloc_undecided, 15},
		{"interrupted", s, []observation{{0, "a", false, 1}, {5, "", false, 1}, {6, "a", false, 1}, {15, "a", false, 1}}, berthv1.Alloc_undecided, 16},
		{"restarted between evaluations", s, []observation{{0, "a", false, 1}, {9, "b", false, 1}, {10, "b", false, 1}}, berthv1.Alloc_undecided, 19},
		{"too late", s, []observation{{0, "", false, 1}, {60, "", false, 1}}, berthv1.Alloc_unhealthy, 0},
		{"healthy too late", s, []observation{{0, "", false, 1}, {55, "a", false, 1}}, berthv1.Alloc_undecided, 60},
		{"healthy until the deadline passes", s, []observation{{0, "", false, 1}, {55, "a", false, 1}, {60, "a", false, 1}}, berthv1.Alloc_unhealthy, 0},
		{"healthy at the deadline", s, []observation{{0, "", false, 1}, {50, "a", false, 1}, {60, "a", false, 1}}, berthv1.Alloc_healthy, 0},
		{"ends", s, []observation{{0, "a", false, 1}, {3, "", true, 1}}, berthv1.Alloc_unhealthy, 0},
		{"decided once", s, []observation{{0, "a", false, 1}, {10, "a", false, 1}, {20, "", true, 1}}, berthv1.Alloc_healthy, 0},
		{"a new version starts over", s, []observation{{0, "a", false, 1}, {10, "a", false, 1}, {20, "a", false, 2}}, berthv1.Alloc_undecided, 30},
		{"a new version is healthy for long enough", s, []observation{{0, "a", false, 1}, {10, "a", false, 1}, {20, "a", false, 2}, {30, "a", false, 2}}, berthv1.Alloc_healthy, 0},
		{"a new version before the old is decided", s, []observation{{0, "a", false, 1}, {8, "a", false, 2}, {10, "a", false, 2}}, berthv1.Alloc_undecided, 18},
		{"no minimum healthy time", &healthStrategy{deadline: time.Minute}, []observation{{0, "a", false, 1}}, berthv1.Alloc_healthy, 0},
		{"no strategy", nil, []observation{{0, "a", false, 1}, {100, "", true, 1}}, berthv1.Alloc_undecided, 0},
	} {
		var tr healthTracker
		var wake time.Time
		for _, h := range tc.observation {
			tr, wake = tr.evaluate(tc.s, healthInput{version: h.version, ended: h.ended, run: h.run, now: base.Add(time.Duration(h.at) * time.Second)})
		}
		want := time.Time{}
		if tc.wake > 0 {
			want = base.Add(time.Duration(tc.wake) * time.Second)
		}
		if tr.verdict != tc.want || !wake.Equal(want) {
			t.Errorf("%s: %v, next evaluation at %v, want %v at %v", tc.name, tr.verdict, wake.Sub(base), tc.want, want.Sub(base))
		}
	}
}

func TestStrategyFor(t *testing.T) {
	of := func(u *berthv1.UpdateStrategy) *healthStrategy {
		return strategyFor(&berthv1.Job{Update: u}, &berthv1.Group{})
	}
	if of(nil) != nil || of(&berthv1.UpdateStrategy{Health: "manual"}) != nil {
		t.Error("got a strategy without an update block")
	}
	if got, want := *of(&berthv1.UpdateStrategy{}), (healthStrategy{10 * time.Second, 5 * time.Minute, true}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	u := &berthv1.UpdateStrategy{Health: "tasks", MinHealthyTime: durationpb.New(0), HealthyDeadline: durationpb.New(time.Second)}
	if got, want := *strategyFor(&berthv1.Job{Update: &berthv1.UpdateStrategy{}}, &berthv1.Group{Update: u}), (healthStrategy{0, time.Second, false}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}
