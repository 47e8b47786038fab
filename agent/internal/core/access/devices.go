package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Devices is the node's device manager.
type Devices interface {
	Stats() []*berthv1.DeviceStats
	Partition(ctx context.Context, id string, profiles []string) ([]*berthv1.Device, error)
}

// WithDevices makes s serve device orders, and returns s.
func (s *Server) WithDevices(d Devices) *Server {
	s.devices = d
	return s
}

func (s *Server) serveDevices(ctx context.Context, order *berthv1.StreamOrder, out *sender) error {
	if s.devices == nil {
		return problem.New(problem.Unsupported, "", "the agent does not manage devices")
	}
	q := order.GetPartitionDevice()
	if q == nil {
		return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_DeviceStats{DeviceStats: &berthv1.GetDeviceStatsResponse{Devices: s.devices.Stats()}}})
	}
	devices, err := s.devices.Partition(ctx, q.GetDeviceId(), q.GetProfiles())
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_PartitionDevice{PartitionDevice: &berthv1.PartitionDeviceResponse{Devices: devices}}})
}
