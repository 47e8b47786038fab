package fleetkind

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// oneResource is a State that returns the same resource for every reference.
type oneResource struct {
	resource.State
	stored *berthv1.Resource
}

func (s oneResource) Resource(*berthv1.ResourceRef) *berthv1.Resource { return s.stored }

func TestFinishedMaintenanceAppliesAfterItsNamespaceIsDeleted(t *testing.T) {
	a := resource.Admission{Ref: Maintenance.Ref("", "m"), State: oneResource{stored: &berthv1.Resource{
		Spec:   Maintenance.Retire(resource.Encode(&berthv1.Maintenance{Job: "ops/patch"}), "ops"),
		Status: &berthv1.ResourceStatus{Ready: true, Details: resource.Encode(&berthv1.MaintenanceStatus{EndTime: timestamppb.Now()})},
	}}}
	for job, allowed := range map[string]bool{"ops/patch": true, "ops.deleted/patch": true, "ops/other": false, "shop/patch": false} {
		if err := admitMaintenance(a, &berthv1.Maintenance{Job: job}); (err == nil) != allowed {
			t.Errorf("%s: got %v", job, err)
		}
	}
}
