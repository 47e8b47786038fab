package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// OVNStatus returns a copy of the details in the status of an ovn resource, which may be nil.
func OVNStatus(r *berthv1.Resource) *berthv1.OVNStatus {
	status := &berthv1.OVNStatus{}
	if details := r.GetStatus().GetDetails(); details != nil {
		_ = decode(details, status, true) // a server wrote it
	}
	return status
}
