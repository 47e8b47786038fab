package node

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestParkedReason(t *testing.T) {
	for _, c := range []struct {
		incident *berthv1.Incident
		want     string
	}{
		{nil, "needs an operator"},
		{&berthv1.Incident{State: berthv1.Incident_stalled, Reason: "all steps have been tried"}, "needs an operator"},
		{&berthv1.Incident{State: berthv1.Incident_repairing, Reason: "Ceph cannot spare osd.1 yet"}, "the repair is waiting: Ceph cannot spare osd.1 yet"},
		{&berthv1.Incident{State: berthv1.Incident_repairing}, "the repair is waiting"},
	} {
		if got := parkedReason(c.incident); got != c.want {
			t.Errorf("%v: got %q, want %q", c.incident, got, c.want)
		}
	}
}
