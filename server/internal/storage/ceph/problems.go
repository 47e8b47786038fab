package ceph

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// joinGrace is how long hosts and disks may take to join the cluster.
const joinGrace = 30 * time.Minute

const statusCommand = "berth storage status"

func (s *Service) health() feature.HealthSource {
	return feature.HealthSource{Kinds: []string{storagekind.Ceph.Name}, Find: func(_ context.Context, r *feature.Report) {
		res := r.View.Resource(ref)
		if res == nil {
			return
		}
		status := storagekind.CephStatus(res)
		faulty := slices.Contains([]string{unavailable, unknown}, status.GetHealth())
		r.Unready(storagekind.Ceph.About(), func(_ *berthv1.Resource, p *feature.Problem) {
			p.NextStep = statusCommand
			p.Settling = p.Settling || faulty || r.Within(p.Since, joinGrace) || r.Within(res.GetCreateTime().AsTime(), joinGrace)
		})
		addHealth(r, res, status)
		p := feature.About(res, "full", "is %d%% full", fmt.Sprintf("%d of %d GiB are in use", status.GetUsedMib()>>10, status.GetCapacityMib()>>10))
		p.NextStep = "add disks with berth storage enable, or delete data"
		r.Filling(p, s.latest.Load().GetFigures().GetFullIn().AsDuration())
		p.Critical = true
		r.Full(p, float64(status.GetUsedMib()), float64(status.GetCapacityMib()))
		for bucket := range r.View.Resources(storagekind.Bucket.Name, "") {
			b := storagekind.BucketStatus(bucket)
			r.Full(feature.About(bucket, "full", "is %d%% full", fmt.Sprintf("%d of its quota of %d MiB are in use", b.GetUsedMib(), b.GetQuotaMib())),
				float64(b.GetUsedMib()), float64(b.GetQuotaMib()))
		}
	}}
}

// addHealth reports what Ceph itself reports.
func addHealth(r *feature.Report, res *berthv1.Resource, status *berthv1.CephStatus) {
	p := feature.About(res, "health", "is "+status.GetHealth(), strings.Join(status.GetProblems(), "; "))
	p.NextStep, p.Settling = statusCommand, !status.GetHoldsData() && r.Within(res.GetCreateTime().AsTime(), joinGrace)
	switch status.GetHealth() {
	case degraded:
		maintained := func(h *berthv1.CephHostStatus) bool { return willReturn(r.Now, r.View.Node(h.GetNodeId())) }
		p.Settling = p.Settling || r.Changing(res) || slices.ContainsFunc(status.GetHosts(), maintained)
	case unavailable:
		p.Critical = true
	case unknown:
		p.Summary, p.Critical = "has an unknown state", true
	default:
		return
	}
	r.Add(p)
}
