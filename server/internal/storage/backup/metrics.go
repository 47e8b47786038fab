package backup

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/server/internal/core/state"
)

var (
	vmBackupAge     = prometheus.NewDesc("berth_vm_backup_age_seconds", "Age of the newest backup of a VM with a schedule.", []string{"namespace", "vm"}, nil)
	vmBackupOverdue = prometheus.NewDesc("berth_vm_backup_overdue_seconds", "Time since a VM's scheduled backup became due, or 0.", []string{"namespace", "vm"}, nil)
)

// collector returns the metrics of the VMs in the namespaces that mayRead accepts.
func (a *Service) collector(view *state.View, mayRead func(namespace string) bool) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		seen := map[string]bool{} // the instances of a system job share a name
		for s := range a.inventory(view).allVMs() {
			if s.due.IsZero() || s.unknown || seen[s.id] || !mayRead(s.namespace) {
				continue
			}
			name := strings.TrimPrefix(s.id, s.namespace+"/")
			if seen[s.id] = true; !s.newest.IsZero() {
				ch <- prometheus.MustNewConstMetric(vmBackupAge, prometheus.GaugeValue, time.Since(s.newest).Seconds(), s.namespace, name)
			}
			ch <- prometheus.MustNewConstMetric(vmBackupOverdue, prometheus.GaugeValue, max(0, time.Since(s.due).Seconds()), s.namespace, name)
		}
	})
}
