package metal

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRepairHost(t *testing.T) {
	inBubble(t, func(f *fixture) {
		c := f.conductor("c1", "")
		hosts := f.hosts(c, 4)
		repair := func(i int, reinstall bool) error {
			return f.RepairHost(t.Context(), f.store.View().Node(hosts[i]), reinstall, "step 1 of incident 1")
		}
		f.contains(repair(1, true), "runs no job")

		f.setStatus(berthv1.Node_down, hosts[0])
		f.contains(repair(0, false), "has not been fenced yet")
		f.sleep(3 * time.Minute)
		f.equal(c.work(), "m0 fence")
		f.must(repair(0, false))
		f.must(repair(0, false))
		f.equal(f.machine("m0").GetOperation().GetRestart(), "true")
		f.equal(c.work(), "m0 boot")
		f.must(repair(0, false))
		f.sleep(2 * time.Hour)
		f.equal(c.work(), "")
	})
}
