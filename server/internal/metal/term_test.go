package metal

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/lib/controller"
)

// reconciliations returns the number of keys that the process has reconciled.
func (f *fixture) reconciliations() (n uint64) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(controller.Collectors()...)
	families, err := registry.Gather()
	f.must(err)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			n += m.GetHistogram().GetSampleCount()
		}
	}
	return n
}

func TestIdleMachinesAreNotReconciled(t *testing.T) {
	inBubble(t, func(f *fixture) {
		f.hosts(f.conductor("c1", ""), 20)
		f.sleep(5 * time.Second)
		before := f.reconciliations()
		f.sleep(time.Minute)
		f.equal(f.reconciliations()-before, fmt.Sprint(int(time.Minute/monitorInterval))) // only monitorKey
	})
}

func TestHealthDeadlinesNeedNoEvent(t *testing.T) {
	for want, boots := range map[string]bool{"healthy": true, "unhealthy": false} {
		inBubble(t, func(f *fixture) {
			c := f.conductor("c1", "")
			f.enroll("m1", 64, "")
			c.work()
			f.submit(f.job("db", "update {\n min_healthy_time = \"2m\"\n healthy_deadline = \"150s\"\n}", debian))
			if boots {
				f.equal(c.work(), "m1 deploy m1-root")
			}
			id := f.machine("m1").GetAllocId()
			f.sleep(time.Minute)
			f.equal(f.store.View().Alloc(id).GetHealth(), "undecided")
			f.sleep(2 * time.Minute)
			f.equal(f.store.View().Alloc(id).GetHealth(), want)
		})
	}
}
