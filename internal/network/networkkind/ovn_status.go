package networkkind

import (
	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OVNStatus returns a copy of the details in the status of an ovn resource, which may be nil.
func OVNStatus(r *berthv1.Resource) *berthv1.OVNStatus {
	status := &berthv1.OVNStatus{}
	if details := r.GetStatus().GetDetails(); details != nil {
		resource.DecodeStored(details, status)
	}
	return status
}
