package maintenance

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	stateMetric = prometheus.NewDesc("berth_maintenance_state", "1 for the current state of a maintenance.", []string{"maintenance", "state"}, nil)
	nodesMetric = prometheus.NewDesc("berth_maintenance_nodes", "Nodes of a maintenance by their progress.", []string{"maintenance", "state"}, nil)
)

// Collector returns the metrics of all maintenances.
func Collector(view *state.View) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		for r := range view.Resources(fleetkind.Maintenance.Name, "") {
			s := fleetkind.MaintenanceStatus(r)
			if s.GetState() == "" {
				continue
			}
			ch <- prometheus.MustNewConstMetric(stateMetric, prometheus.GaugeValue, 1, r.GetName(), s.GetState())
			counts := map[string]int{"done": int(s.GetDone()), "skipped": int(s.GetSkipped()), "active": 0, "failed": 0}
			counts["pending"] = int(s.GetTotal()-s.GetDone()-s.GetSkipped()) - len(s.GetActive())
			for _, n := range s.GetActive() {
				if n.GetFailed() {
					counts["failed"]++
				} else {
					counts["active"]++
				}
			}
			for name, n := range counts {
				ch <- prometheus.MustNewConstMetric(nodesMetric, prometheus.GaugeValue, float64(n), r.GetName(), name)
			}
		}
	})
}
