package jobspec

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMaxRunTime(t *testing.T) {
	for _, tc := range []struct {
		kind  berthv1.Job_Type
		limit time.Duration
		valid bool
	}{
		{berthv1.Job_batch, time.Hour, true},
		{berthv1.Job_sysbatch, time.Second, true},
		{berthv1.Job_service, time.Hour, false},
		{berthv1.Job_batch, 0, false},
		{berthv1.Job_batch, -time.Minute, false},
		{berthv1.Job_batch, maxRunTime + 1, false},
	} {
		valid := true
		for _, p := range Validate(&berthv1.Job{Name: "j", Type: tc.kind, MaxRunTime: durationpb.New(tc.limit)}) {
			valid = valid && !strings.Contains(p.Error(), "max_run_time")
		}
		if valid != tc.valid {
			t.Errorf("%s job with %s: valid = %t", tc.kind, tc.limit, valid)
		}
	}
}
