package resource

import (
	"iter"
	"slices"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upgrading is a cluster at feature level 3 with one port in 10.0.0.0/24.
type upgrading struct{ State }

func (upgrading) FeatureLevel() uint32 { return 3 }

func (upgrading) Resource(*berthv1.ResourceRef) *berthv1.Resource {
	return &berthv1.Resource{Spec: Encode(&berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}})}
}

func (upgrading) Resources(string, string) iter.Seq[*berthv1.Resource] {
	return slices.Values([]*berthv1.Resource{})
}

func (u upgrading) ResourceUsers(*berthv1.ResourceRef) iter.Seq[*berthv1.Resource] {
	return u.Resources("", "")
}

func (upgrading) Ports(string, string) iter.Seq[*berthv1.NetworkPort] {
	return slices.Values([]*berthv1.NetworkPort{{Grant: &berthv1.AttachmentGrant{Addresses: []string{"10.0.0.9/24"}}}})
}

func TestNewUsesOfOldFieldsWaitForTheUpgrade(t *testing.T) {
	a := Admission{State: upgrading{}}
	for i, err := range []error{
		admitWidening(a, &berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/23"}}),
		admitBlocks(a, &berthv1.ExternalNetwork{Subnets: []string{"192.0.2.0/24", "203.0.113.0/24"}}),
		admitForwards(a, &berthv1.FloatingIP{Forwards: []*berthv1.PortForward{{Port: "1-2/tcp"}}}),
	} {
		if err == nil || !strings.Contains(err.Error(), "needs feature level 4") {
			t.Errorf("case %d: got %v", i, err)
		}
	}
	if err := admitBlocks(a, &berthv1.ExternalNetwork{Subnets: []string{"192.0.2.0/24", "2001:db8::/64"}}); err != nil {
		t.Error(err)
	}
}
