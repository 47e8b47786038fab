package maintenance

import (
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestJobOfADeletedNamespaceFailsBeforeTheDrain(t *testing.T) {
	for _, spec := range []*berthv1.Maintenance{{Job: "ops/patch"}, {VerifyJob: "ops/smoke"}} {
		stored := &berthv1.Resource{Spec: fleetkind.Maintenance.Retire(resource.Encode(spec), "ops")}
		if stored.GetSpec() == nil {
			t.Fatalf("the deletion does not change %v", spec)
		}
		r := Config{}.newRun(stored, fleetkind.Maintenance.Spec(stored))
		if o := r.acquire(t.Context(), &berthv1.NodeMaintenance{}, &berthv1.Node{}); !o.failed || !strings.Contains(o.message, "the namespace of job ops.deleted/") {
			t.Errorf("%v: got %+v", spec, o)
		}
	}
}
