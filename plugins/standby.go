package plugins

import (
	"context"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PageOut implements drivers.Pager.
func (p *Plugin) PageOut(ctx context.Context, id string, keep uint64) (r drivers.Residency, err error) {
	err = p.call(ctx, func(ctx context.Context, l *link) error {
		got, err := l.service.PageOutTask(ctx, &berthv1.PageOutTaskRequest{Id: id, KeepBytes: keep})
		r = drivers.Residency{ResidentBytes: got.GetResidentBytes(), SwappedBytes: got.GetSwappedBytes()}
		return err
	})
	return r, err
}

// PageOutTask serves Pager.PageOut.
func (s *server) PageOutTask(ctx context.Context, q *berthv1.PageOutTaskRequest) (*berthv1.DriverResidency, error) {
	p, ok := drivers.As[drivers.Pager](s.driver, drivers.CapStandby)
	if !ok {
		return nil, problem.Wire(missingCapability(drivers.CapStandby))
	}
	r, err := p.PageOut(ctx, q.GetId(), q.GetKeepBytes())
	return &berthv1.DriverResidency{ResidentBytes: r.ResidentBytes, SwappedBytes: r.SwappedBytes}, problem.Wire(err)
}

func standbyToWire(s *drivers.Standby) *berthv1.DriverStandby {
	if s == nil {
		return nil
	}
	return &berthv1.DriverStandby{Cpus: s.CPUs, CpuMilli: s.CPUMilli, MemoryBytes: s.MemoryBytes, SwapBytes: s.SwapBytes}
}

func standbyFromWire(s *berthv1.DriverStandby) *drivers.Standby {
	if s == nil {
		return nil
	}
	return &drivers.Standby{CPUs: s.GetCpus(), CPUMilli: s.GetCpuMilli(), MemoryBytes: s.GetMemoryBytes(), SwapBytes: s.GetSwapBytes()}
}
