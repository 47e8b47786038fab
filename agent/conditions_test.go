package agent

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/mock"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hangingDriver's probe times out while hangs is set.
type hangingDriver struct {
	drivers.Driver
	hangs atomic.Bool
}

func (d *hangingDriver) Probe(ctx context.Context) (*berthv1.DriverInfo, error) {
	if d.hangs.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return d.Driver.Probe(ctx)
}

func TestAgentStateBecomesConditions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &hangingDriver{Driver: mock.New(mock.NewHost())}
		a, err := New(Config{
			DataDir: t.TempDir(), Root: t.TempDir(), Address: "10.0.0.1", Logger: slog.New(slog.DiscardHandler), Drivers: []drivers.Driver{d},
			Conditions: &Conditions{Checks: []ConditionCheck{{Name: "runtime-hung", Action: "taint"}, {Name: "disk-pressure", Action: "report"}}},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		a.fingerprint(t.Context())
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { a.runConditions(ctx) })
		defer wg.Wait()
		defer cancel()
		for _, step := range []struct {
			faulty bool
			skew   time.Duration
			want   string
		}{
			{true, time.Hour, "[clock-skew disk-pressure runtime-hung] [berth.condition.runtime-hung]"},
			{false, 0, "[] []"},
		} {
			d.hangs.Store(step.faulty)
			a.setDiskPressure(step.faulty)
			a.checkClock(step.skew)
			a.fingerprint(t.Context())
			time.Sleep(15 * time.Second)
			var taints []string
			for _, taint := range a.Node().GetTaints() {
				taints = append(taints, taint.GetKey())
			}
			if got := fmt.Sprint(a.Node().ConditionTypes(), taints); got != step.want {
				t.Errorf("got %s, want %s", got, step.want)
			}
		}
	})
}
