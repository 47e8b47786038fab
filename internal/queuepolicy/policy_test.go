package queuepolicy

import (
	"slices"
	"testing"
	"time"

	"github.com/berthd/berth/scheduler"
)

var fair = Policy{Share: func(namespace string) float64 { return map[string]float64{"busy": 0.9, "idle": 0.1}[namespace] }}

func TestCompare(t *testing.T) {
	jobs := []Job{
		{Seq: 1, Namespace: "idle", Priority: 99, Borrows: true},
		{Seq: 2, Namespace: "busy", Priority: 50},
		{Seq: 3, Namespace: "idle", Priority: 50},
		{Seq: 4, Namespace: "busy", Priority: 60},
		{Seq: 5, Namespace: "idle", Priority: 50},
	}
	for _, test := range []struct {
		policy Policy
		want   []uint64
	}{{Policy{}, []uint64{4, 2, 3, 5, 1}}, {fair, []uint64{4, 3, 5, 2, 1}}} {
		var got []uint64
		for _, j := range slices.SortedFunc(slices.Values(jobs), test.policy.Compare) {
			got = append(got, j.Seq)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("order %v, want %v", got, test.want)
		}
	}
}

func TestMayUseHold(t *testing.T) {
	now := time.Unix(1000, 0)
	owner := Job{Seq: 1, Namespace: "busy", Priority: 50}
	fresh, progressed, timed := Head{Job: owner}, Head{Job: owner, Progressed: true}, Head{Job: owner, Start: now.Add(time.Hour)}
	successor := Head{Job: owner, Turn: Turn{Ends: now.Add(time.Hour)}}
	for name, test := range map[string]struct {
		job  Job
		head Head
		want bool
	}{
		"later job":                    {Job{Seq: 2, Namespace: "busy", Priority: 50}, fresh, false},
		"higher priority":              {Job{Seq: 2, Priority: 51}, progressed, true},
		"borrower":                     {Job{Seq: 2, Priority: 99, Borrows: true}, fresh, false},
		"lower share":                  {Job{Seq: 2, Namespace: "idle", Priority: 50}, fresh, true},
		"lower share, hold progressed": {Job{Seq: 2, Namespace: "idle", Priority: 50}, progressed, false},
		"lower share, successor":       {Job{Seq: 2, Namespace: "idle", Priority: 50}, successor, false},
		"higher priority, successor":   {Job{Seq: 2, Priority: 51}, successor, true},
		"exits in time":                {Job{Seq: 2, MaxRunTime: time.Hour}, timed, true},
		"exits too late":               {Job{Seq: 2, MaxRunTime: time.Hour + 1}, timed, false},
		"no maximum run time":          {Job{Seq: 2}, timed, false},
		"start of the head is unknown": {Job{Seq: 2, MaxRunTime: time.Second}, fresh, false},
	} {
		if got := fair.MayUseHold(test.job, test.head, now); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestDominantShare(t *testing.T) {
	capacity := scheduler.Use{CPUMilli: 8000, MemoryMiB: 1000, DevicesMilli: map[string]uint64{"gpu": 4000}}
	for _, test := range []struct {
		used     scheduler.Use
		weight   uint32
		share    float64
		resource string
	}{
		{scheduler.Use{}, 0, 0, ""},
		{scheduler.Use{CPUMilli: 2000, MemoryMiB: 500}, 0, 0.5, "memory"},
		{scheduler.Use{CPUMilli: 2000, DevicesMilli: map[string]uint64{"gpu": 3000, "gone": 1000}}, 3, 0.25, "gpu"},
	} {
		if share, resource := DominantShare(test.used, capacity, test.weight); share != test.share || resource != test.resource {
			t.Errorf("%+v: got %v of %q", test, share, resource)
		}
	}
}

func TestTurn(t *testing.T) {
	began := time.Unix(1000, 0)
	first := Turn{Began: began}
	if _, ok := first.Pass(began.Add(minCollection - 1)); ok || first.Inherited() || first.Expired(began.Add(time.Hour)) {
		t.Error("a short collection has a successor, or the first head's turn is limited")
	}
	end := began.Add(2 * time.Hour)
	second, ok := first.Pass(began.Add(time.Hour))
	if !ok || !second.Inherited() || second.Expired(end.Add(-1)) || !second.Expired(end) {
		t.Fatalf("after a collection of one hour: %+v, %v", second, ok)
	}
	if third, ok := second.Pass(end.Add(-1)); !ok || third != second {
		t.Errorf("a successor changed the turn to %+v, %v", third, ok)
	}
	if _, ok := second.Pass(end); ok {
		t.Error("an expired turn was passed on")
	}
}

func TestMaySucceed(t *testing.T) {
	busy, idle := Job{Namespace: "busy", Priority: 50}, Job{Namespace: "idle", Priority: 50}
	for name, test := range map[string]struct {
		policy       Policy
		job, started Job
		want         bool
	}{
		"same namespace": {fair, busy, busy, true},
		"lower share":    {fair, idle, busy, true},
		"higher share":   {fair, busy, idle, false},
		"no fair share":  {Policy{}, busy, idle, true},
		"lower priority": {fair, Job{Namespace: "idle", Priority: 49}, busy, false},
		"borrower":       {fair, Job{Namespace: "idle", Priority: 50, Borrows: true}, busy, false},
	} {
		if got := test.policy.MaySucceed(test.job, test.started); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
