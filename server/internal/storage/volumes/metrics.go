package volumes

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/server/internal/storage/backuprules"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func poolMetric(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("berth_storage_pool_"+name, help, []string{"pool", "node"}, nil)
}

func volumeMetric(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("berth_volume_"+name, help, []string{"namespace", "volume", "pool"}, nil)
}

var (
	poolCapacity    = poolMetric("capacity_bytes", "Capacity of a storage pool. The node is empty for a shared pool.")
	poolUsed        = poolMetric("used_bytes", "Space in use in a storage pool.")
	poolProvisioned = poolMetric("provisioned_bytes", "Total size of a pool's volumes, including deleted ones.")
	poolHealthy     = poolMetric("healthy", "1 if a node can use the pool, and none reports a problem.")
	poolUnknown     = poolMetric("unknown_volumes", "Volumes in a pool that the cluster has no record of.")

	volumeSize    = volumeMetric("size_bytes", "Size of a volume in a pool.")
	volumeUsed    = volumeMetric("used_bytes", "Space in use in a volume.")
	volumeFenced  = volumeMetric("fenced_writers", "Writers that have been cut off from a volume and have not closed it yet.")
	backupAge     = volumeMetric("backup_age_seconds", "Age of a volume's newest backup.")
	backupOverdue = volumeMetric("backup_overdue_seconds", "Time since a volume's scheduled backup became due, or 0.")
)

// Collector returns the metrics of pools, and of the volumes in the namespaces that mayRead accepts.
func (m *Manager) Collector(mayRead func(namespace string) bool) prometheus.Collector {
	return prometheus.CollectorFunc(func(ch chan<- prometheus.Metric) {
		view := m.cfg.Store.View()
		gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
		}
		seen := map[[2]string]bool{} // a reinstalled node has the name of its predecessor
		for _, e := range m.survey(view, "") {
			labels, healthy := [2]string{e.GetName(), e.GetNodeName()}, 0.0
			if seen[labels] || e.GetName() == volumerules.LocalPool && e.GetProvisionedMib() == 0 && len(e.GetUnknownIds()) == 0 {
				continue
			}
			if seen[labels] = true; e.GetNodes() > 0 && e.GetProblem() == "" {
				healthy = 1
			}
			gauge(poolCapacity, float64(e.GetCapacityMib()<<20), labels[:]...)
			gauge(poolUsed, float64(e.GetUsedMib()<<20), labels[:]...)
			gauge(poolProvisioned, float64(e.GetProvisionedMib()<<20), labels[:]...)
			gauge(poolHealthy, healthy, labels[:]...)
			gauge(poolUnknown, float64(len(e.GetUnknownIds())), labels[:]...)
		}
		rules := backuprules.In(view)
		for v := range volumerules.Live(view, "") {
			if v.GetSpec() == nil || footprint.DefinitionOnly(v) || !mayRead(v.GetNamespace()) {
				continue
			}
			x, fenced := v.GetState(), 0.0
			labels := []string{v.GetNamespace(), v.GetName(), x.GetPool()}
			for _, w := range x.GetWriters() {
				if w.GetFenceTime() != nil {
					fenced++
				}
			}
			gauge(volumeSize, float64(x.GetSizeMib()<<20), labels...)
			gauge(volumeUsed, float64(m.Usage(v).UsedMiB<<20), labels...)
			gauge(volumeFenced, fenced, labels...)
			if last := x.GetLastBackup(); last != nil {
				gauge(backupAge, time.Since(last.GetCreateTime().AsTime()).Seconds(), labels...)
			}
			if due := rules.VolumeDue(v, rules.Volume(v)); !due.IsZero() {
				gauge(backupOverdue, max(time.Since(due).Seconds(), 0), labels...)
			}
		}
	})
}
