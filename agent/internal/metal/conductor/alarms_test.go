package conductor

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/agent/internal/metal/bmc"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAlarmsAreReportedWhenTheyChange(t *testing.T) {
	files := newFiles(t, 1)
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, files)
		defer w.stop()
		var mu sync.Mutex
		var reports [][]string
		w.beforeReport = func(q *berthv1.ReportMachineRequest) {
			mu.Lock()
			defer mu.Unlock()
			if q.GetSensors() != nil {
				reports = append(reports, q.GetSensors().GetAlarm().GetEvidence())
			}
		}
		h := w.newHardware(1)
		w.assign(h, func(o *berthv1.MachineOrder) { o.Machine.Operation, o.Machine.Spec.HostNode = nil, "n1" })
		w.newProcess(1, func(c *Config) { c.Alarms = true }).start()
		for _, step := range []struct {
			claims   bmc.Power
			overheat bool
			want     string
		}{
			{bmc.Off, true, "[[]]"},
			{bmc.On, true, "[[] [CPU is critical at 99 C]]"},
			{bmc.On, true, "[[] [CPU is critical at 99 C]]"},
			{bmc.On, false, "[[] [CPU is critical at 99 C] []]"},
		} {
			h.set(func(s *hardwareState) { s.claims, s.overheats = step.claims, step.overheat })
			time.Sleep(time.Minute)
			mu.Lock()
			if got := fmt.Sprint(reports); got != step.want {
				t.Errorf("got %s, want %s", got, step.want)
			}
			mu.Unlock()
		}
	})
}
