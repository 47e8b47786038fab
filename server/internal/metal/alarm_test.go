package metal

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAlarmChangesOnlyAtItsStartAndEnd(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.deployed()
		report := func(r *berthv1.BmcAlarmReport) string {
			f.must(c.send(c.order("m1"), &berthv1.ReportMachineRequest{Sensors: r}))
			return f.machine("m1").GetAlarm().GetMessage()
		}
		f.equal(report(&berthv1.BmcAlarmReport{Alarm: &berthv1.NodeCondition{Message: "fan"}}), "fan")
		f.equal(report(&berthv1.BmcAlarmReport{Alarm: &berthv1.NodeCondition{Message: "inlet"}}), "fan")
		f.equal(report(nil), "fan")
		f.equal(report(&berthv1.BmcAlarmReport{}), "")
	})
}
