package networkkind

import (
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upgrading is a cluster at feature level 3 with one port in 10.0.0.0/24.
type upgrading struct{ resource.State }

func (upgrading) FeatureLevel() uint32 { return 3 }

func (upgrading) Resource(*berthv1.ResourceRef) *berthv1.Resource {
	return &berthv1.Resource{Spec: resource.Encode(&berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}})}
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
	a := resource.Admission{State: upgrading{}}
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

// crowded has one other resource, which uses every resource.
type crowded struct {
	upgrading
	other *berthv1.Resource
}

func (c crowded) Resources(string, string) iter.Seq[*berthv1.Resource] {
	return slices.Values([]*berthv1.Resource{c.other})
}

func (c crowded) ResourceUsers(*berthv1.ResourceRef) iter.Seq[*berthv1.Resource] {
	return c.Resources("", "")
}

func TestSharedExternalAddresses(t *testing.T) {
	forwarding := func(port string) *berthv1.FloatingIP {
		return &berthv1.FloatingIP{UseRouterAddress: true, Forwards: []*berthv1.PortForward{{Port: port}}}
	}
	full := &berthv1.Resource{Kind: FloatingIP.Name, Spec: resource.Encode(forwarding("1-2048/udp"))}
	routed := &berthv1.Resource{Kind: ExternalNetwork.Name, Spec: resource.Encode(&berthv1.ExternalNetwork{Routed: []*berthv1.RoutedBlock{{Via: "192.0.2.5"}}})}
	pool := PoolRanges(&berthv1.AddressPool{Ranges: []string{"192.0.2.1-192.0.2.9"}})
	for want, err := range map[string]error{
		"more than 2048 ports": admitForwards(resource.Admission{State: crowded{other: full}}, forwarding("1/tcp")),
		"overlap 192.0.2.5":    AdmitRanges(resource.Admission{State: crowded{other: routed}}, pool, ExternalNetwork.Name),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
