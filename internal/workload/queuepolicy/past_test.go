package queuepolicy

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/berthd/berth/scheduler"
)

// The mean does not depend on how often it is updated.
func TestPastUseIsIndependentOfItsSteps(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		start, project, held := time.Unix(1e9, 0), Project{Name: "a"}, Amount{GPUMilli: 8000}
		past := &PastUse{HalfLife: time.Hour, Time: start}
		for _, seconds := range rapid.SliceOfN(rapid.IntRange(1, 7200), 1, 20).Draw(t, "steps") {
			from := past.Time
			past = past.Decayed(from.Add(time.Duration(seconds) * time.Second))
			past.Charge(project, "u", "", held, from, past.Time)
		}
		want := 8000 * (1 - math.Exp2(-past.Time.Sub(start).Hours()))
		if got := past.Total(project).GPUMilli; math.Abs(got-want) > 1e-6 || past.User(project, "u") != past.Total(project) {
			t.Fatalf("mean %v, want %v", got, want)
		}
		if got := past.Decayed(past.Time.Add(time.Hour)).Total(project).GPUMilli; math.Abs(got-want/2) > 1e-6 {
			t.Fatalf("mean %v after a half-life, want %v", got, want/2)
		}
		if users := past.Decayed(past.Time.Add(30 * time.Hour)).Users(project); len(users) > 0 {
			t.Fatalf("old use is kept: %v", users)
		}
	})
}

func TestPastShareOfAShrunkenCluster(t *testing.T) {
	past := Amount{CPUMilli: 1000, GPUMilli: 16000}
	for gpus, want := range map[uint64]float64{0: 0.25, 8: 1, 32: 0.5} {
		if got := past.Share(scheduler.Use{CPUMilli: 4000, DevicesMilli: map[string]uint64{"gpu": 1000 * gpus}}); got != want {
			t.Errorf("with %d GPUs: %v, want %v", gpus, got, want)
		}
	}
}
