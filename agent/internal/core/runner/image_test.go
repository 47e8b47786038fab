package runner

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestImageCheckTiming(t *testing.T) {
	image := &drivers.HealthCheck{Command: []string{"probe"}, Interval: time.Minute, StartPeriod: time.Hour, Retries: 7}
	merged := mergeImageCheck(&berthv1.Check{Type: "image", Interval: durationpb.New(2 * time.Second), FailureThreshold: 3}, image)
	want := health.Rules{Interval: 2 * time.Second, Timeout: dockerCheckTimeout, StartPeriod: time.Hour, Successes: 1, Failures: 7}
	if got := health.RulesOf(merged); got != want || health.Type(merged) != "script" || merged.GetCommand()[0] != "probe" {
		t.Errorf("got %v with %+v, want %+v", merged, got, want)
	}
}
