package restored

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func putSpec(tx *state.Tx, ref *berthv1.ResourceRef, spec proto.Message) {
	tx.PutResource(&berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Spec: resource.Encode(spec)})
}

func TestGrantsAreNotRevived(t *testing.T) {
	yes, no := new(true), new(false)
	modes := func(list ...string) *berthv1.Limits { return &berthv1.Limits{NetworkModes: list} }
	type limits struct{ defaults, own *berthv1.Limits }
	for name, c := range map[string]struct {
		before, after limits
		want          *berthv1.Limits
	}{
		"kept":        {limits{own: &berthv1.Limits{HostNetwork: yes}}, limits{own: &berthv1.Limits{HostNetwork: yes}}, &berthv1.Limits{HostNetwork: yes}},
		"later grant": {limits{own: &berthv1.Limits{}}, limits{own: &berthv1.Limits{HostUsers: yes}}, &berthv1.Limits{}},
		"withdrawn": {
			limits{own: &berthv1.Limits{HostNetwork: yes, HostUsers: yes, Preempt: yes}}, limits{own: &berthv1.Limits{HostNetwork: no, Preempt: no}},
			&berthv1.Limits{HostNetwork: no, Preempt: yes},
		},
		"nested containers":  {limits{own: &berthv1.Limits{NestedContainers: yes}}, limits{}, &berthv1.Limits{}},
		"deleted":            {limits{own: &berthv1.Limits{HostUsers: yes}}, limits{}, &berthv1.Limits{}},
		"default withdrawn":  {limits{defaults: &berthv1.Limits{HostUsers: yes}}, limits{defaults: &berthv1.Limits{}}, &berthv1.Limits{}},
		"default overridden": {limits{defaults: modes("vf")}, limits{modes("vf"), modes("none")}, modes("none")},
		"fewer modes":        {limits{own: modes("vf", "bridge")}, limits{own: modes("bridge", "cni/lan")}, modes("bridge")},
		"all before":         {limits{own: modes("all")}, limits{own: modes("vf")}, modes("vf")},
		"all afterwards":     {limits{own: modes("vf")}, limits{own: modes("all")}, modes("vf")},
	} {
		set := func(l limits) func(*state.Tx) {
			return func(tx *state.Tx) {
				tx.SetClusterID("cluster")
				tx.PutNamespace(&berthv1.Namespace{Name: "shop"})
				if l.defaults != nil {
					putSpec(tx, securitykind.DefaultLimits.Ref("", "default"), l.defaults)
				}
				if l.own != nil {
					putSpec(tx, securitykind.Limits.Ref("", "shop"), l.own)
				}
			}
		}
		v := restore(t, storeOf(set(c.before)), storeOf(set(c.after)))
		if got := securitykind.TenantLimits(v.Resource, "shop"); !proto.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestEgressExceptionsAreNotRevived(t *testing.T) {
	const kept, earlier, later = "192.0.2.1", "192.0.2.2", "192.0.2.3"
	policy := func(addresses ...string) *state.Store {
		return storeOf(func(tx *state.Tx) {
			tx.SetClusterID("cluster")
			putSpec(tx, securitykind.EgressPolicyRef(), &berthv1.EgressPolicy{AllowAddresses: addresses, DenyAddresses: addresses})
		})
	}
	got := securitykind.EgressPolicy.Spec(restore(t, policy(kept, earlier), policy(kept, later)).Resource(securitykind.EgressPolicyRef()))
	if !slices.Equal(got.GetAllowAddresses(), []string{kept}) || !slices.Equal(got.GetDenyAddresses(), []string{kept, earlier, later}) {
		t.Errorf("got %v", got)
	}
}
