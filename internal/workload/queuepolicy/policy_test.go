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
		"exits in time":                {Job{Seq: 2, MaxRunTime: time.Hour - 1}, timed, true},
		"exits too late":               {Job{Seq: 2, MaxRunTime: time.Hour}, timed, false},
		"no maximum run time":          {Job{Seq: 2}, timed, false},
		"start of the head is unknown": {Job{Seq: 2, MaxRunTime: time.Second}, fresh, false},
	} {
		if got := fair.MayUseHold(test.job, test.head, now); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestBackfillUntil(t *testing.T) {
	early, late := time.Unix(1000, 0), time.Unix(2000, 0)
	for _, test := range []struct {
		pastUse bool
		head    Head
		want    time.Time
	}{
		{false, Head{Horizon: late}, time.Time{}},
		{true, Head{Horizon: late}, late},
		{true, Head{Start: early, Horizon: late}, early},
		{true, Head{Start: late, Horizon: early}, late},
	} {
		if got := (Policy{PastUse: test.pastUse}).BackfillUntil(test.head); !got.Equal(test.want) {
			t.Errorf("%+v: got %s", test, got)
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
