package ceph

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

var (
	healthMetric    = prometheus.NewDesc("berth_ceph_health", "1 for the current health of the Ceph cluster.", []string{"health"}, nil)
	capacityMetric  = prometheus.NewDesc("berth_ceph_capacity_bytes", "Space in the Ceph cluster, after replication.", nil, nil)
	usedMetric      = prometheus.NewDesc("berth_ceph_used_bytes", "Used space after replication, rounded down to a percent of the capacity.", nil, nil)
	availableMetric = prometheus.NewDesc("berth_ceph_available_bytes", "Data that fits before the fullest disk blocks writes.", nil, nil)
	fullMetric      = prometheus.NewDesc("berth_ceph_time_until_full_seconds", "Estimated time until writes are blocked. Absent unless the data is growing.", nil, nil)
	backlogMetric   = prometheus.NewDesc("berth_ceph_recovery_copies", "Copies of objects that are missing or misplaced.", []string{"state"}, nil)
	upgradeMetric   = prometheus.NewDesc("berth_ceph_upgrading", "1 while an upgrade of Ceph is in progress or waits.", nil, nil)
	diskMetric      = prometheus.NewDesc("berth_ceph_disk_state", "1 for the current state of a disk.", []string{"host", "disk", "state"}, nil)
	smartMetric     = prometheus.NewDesc("berth_ceph_disk_smart", "1 for a disk's own assessment.", []string{"host", "disk", "state"}, nil)
	quotaMetric     = prometheus.NewDesc("berth_bucket_quota_bytes", "Quota of a bucket.", []string{"namespace", "bucket"}, nil)
	bucketMetric    = prometheus.NewDesc("berth_bucket_used_bytes", "Size of a bucket's objects, rounded down to a percent of its quota.", []string{"namespace", "bucket"}, nil)
)

// collector serves one scrape of the leader.
type collector struct {
	view    *state.View
	figures *berthv1.CephFigures
	mayRead func(namespace string) bool
}

func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	if c.view.Resource(ref) == nil {
		return
	}
	gauge := func(desc *prometheus.Desc, value uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	s := storagekind.CephStatus(c.view.Resource(ref))
	gauge(healthMetric, 1, cmp.Or(s.GetHealth(), starting))
	gauge(capacityMetric, s.GetCapacityMib()<<20)
	gauge(usedMetric, s.GetUsedMib()<<20)
	gauge(upgradeMetric, uint64(min(len(s.GetUpgrade()), 1)))
	if f := c.figures; f != nil {
		gauge(availableMetric, f.GetAvailableMib()<<20)
		gauge(backlogMetric, f.GetRecovery().GetMissing(), "missing")
		gauge(backlogMetric, f.GetRecovery().GetMisplaced(), "misplaced")
		if f.GetFullIn() != nil {
			gauge(fullMetric, uint64(f.GetFullIn().GetSeconds()))
		}
	}
	for _, h := range s.GetHosts() {
		for _, d := range h.GetDisks() {
			gauge(diskMetric, 1, h.GetName(), d.GetName(), d.GetState())
			gauge(smartMetric, 1, h.GetName(), d.GetName(), cmp.Or(d.GetSmart(), unknown))
		}
	}
	for r := range c.view.Resources(storagekind.Bucket.Name, "") {
		if b := storagekind.BucketStatus(r); b.GetCreated() && c.mayRead(r.GetNamespace()) {
			gauge(quotaMetric, b.GetQuotaMib()<<20, r.GetNamespace(), r.GetName())
			gauge(bucketMetric, b.GetUsedMib()<<20, r.GetNamespace(), r.GetName())
		}
	}
}
