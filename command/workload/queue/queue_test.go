package queue

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestQueueReasonListsHeldNodes(t *testing.T) {
	job := &berthv1.QueuedJob{Reason: berthv1.QueuedJob_holding, Detail: "waiting for 1 allocation to finish", HeldNodes: []string{"a1", "a2", "a3", "a4"}}
	const want = "holding: waiting for 1 allocation to finish; holds a1, a2, a3, ..."
	if got := formatQueueReason(job); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFormatStart(t *testing.T) {
	now := time.Date(2030, 1, 9, 14, 0, 0, 0, time.FixedZone("", 3600))
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }
	for want, times := range map[string][2]*timestamppb.Timestamp{
		"":                       {nil, nil},
		"14:20, by 16:00":        {in(20 * time.Minute), in(2 * time.Hour)},
		"about 14:25":            {in(25 * time.Minute), nil},
		"about 16:00":            {in(2 * time.Hour), in(time.Hour)},
		"by 15:01":               {in(time.Hour + time.Second), in(time.Hour + time.Second)},
		"by 15:00":               {nil, in(time.Hour)},
		"15:00, by Jan 10 02:00": {in(time.Hour), in(12 * time.Hour)},
	} {
		if got := FormatStart(times[0], times[1], now); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
