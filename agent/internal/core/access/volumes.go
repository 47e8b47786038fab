package access

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Volumes creates and deletes the node's named volumes.
type Volumes interface {
	Create(*berthv1.CreateVolumeRequest) error
	Delete(*berthv1.DeleteVolumeRequest) error
}

// volumeRenamer is an optional method of Volumes.
type volumeRenamer interface {
	Rename(*berthv1.RenameVolumeRequest) error
}

type volumeOrders struct {
	volumes  Volumes
	onChange func()
}

// WithVolumes enables volume orders and returns s. onChange is called after each order.
func (s *Server) WithVolumes(volumes Volumes, onChange func()) *Server {
	s.volumes = &volumeOrders{volumes, onChange}
	return s
}

func (v *volumeOrders) serve(order *berthv1.StreamOrder) error {
	if v == nil {
		return problem.New(problem.Unsupported, "", "this agent does not support volumes")
	}
	defer v.onChange()
	if create := order.GetCreateVolume(); create != nil {
		return v.volumes.Create(create)
	}
	if rename := order.GetRenameVolume(); rename != nil {
		renamer, ok := v.volumes.(volumeRenamer)
		if !ok {
			return problem.New(problem.Unsupported, "", "this agent cannot rename volumes")
		}
		return renamer.Rename(rename)
	}
	return v.volumes.Delete(order.GetDeleteVolume())
}
