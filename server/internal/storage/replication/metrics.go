package replication

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	labels         = []string{"namespace", "replication", "peer"}
	roleMetric     = prometheus.NewDesc("berth_replication_role", "1 for the role of this site in a replication.", append(labels[:3:3], "role"), nil)
	ageMetric      = prometheus.NewDesc("berth_replication_copy_age_seconds", "Age of the data at the standby site. Absent without a complete copy.", labels, nil)
	lateMetric     = prometheus.NewDesc("berth_replication_late", "1 if the copy has missed the schedule.", labels, nil)
	divergedMetric = prometheus.NewDesc("berth_replication_diverged", "1 if the sites have diverged.", labels, nil)
)

// collector serves one scrape of the leader.
type collector struct {
	view    *state.View
	mayRead func(namespace string) bool
}

func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	number := map[bool]float64{true: 1}
	for r := range c.view.Resources(storagekind.Replication.Name, "") {
		s := storagekind.ReplicationStatus(r)
		if s.GetRole() == "" || !c.mayRead(r.GetNamespace()) {
			continue
		}
		gauge := func(desc *prometheus.Desc, value float64, more ...string) {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, append([]string{r.GetNamespace(), r.GetName(), s.GetPeer()}, more...)...)
		}
		gauge(roleMetric, 1, s.GetRole())
		gauge(lateMetric, number[late(s, storagekind.Replication.Spec(r).GetSchedule(), time.Now())])
		gauge(divergedMetric, number[s.GetDiverged()])
		if s.GetCopyId() != "" {
			gauge(ageMetric, max(time.Since(s.GetCopyTime().AsTime()), 0).Seconds())
		}
	}
}
