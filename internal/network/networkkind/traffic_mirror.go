package networkkind

import (
	"cmp"
	"fmt"
	"math"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TrafficMirror is the kind "traffic_mirror".
var TrafficMirror = &resource.Kind[*berthv1.TrafficMirror]{
	Info: resource.Info{
		Name: "traffic_mirror", Description: "Copies the packets of workloads to an instance or a collector.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", OperatorField: "collector", Controllers: []string{"traffic_mirror"},
		Health: mirrorHealth,
	},
	Example:  &berthv1.TrafficMirror{Network: "shop", Sources: []string{"shop.web"}, Target: "ids.sensor[0]"},
	Validate: validateTrafficMirror,
	Refs:     func(m *berthv1.TrafficMirror) []resource.Ref { return resource.RefsTo("network", m.GetNetwork()) },
	Needs: func(m *berthv1.TrafficMirror) []resource.Need {
		if m.GetTarget() == "" {
			return nil
		}
		return []resource.Need{{Capability: "exec", Field: "target"}, {Capability: "secret-read", Field: "target"}} // as for a capture of a workload that has secrets
	},
	Columns: []resource.Column[*berthv1.TrafficMirror]{
		{Title: "network", Value: (*berthv1.TrafficMirror).GetNetwork},
		{Title: "sources", Value: func(m *berthv1.TrafficMirror) string { return cmp.Or(resource.Join(m.GetSources()), "all") }},
		{Title: "direction", Value: (*berthv1.TrafficMirror).GetDirection},
		{Title: "collector", Value: func(m *berthv1.TrafficMirror) string { return m.GetCollector() + m.GetTarget() }},
	},
}

// mirrorHealth warns about a mirror whose target runs but receives nothing.
func mirrorHealth(r *berthv1.Resource) resource.Health {
	if status := resource.Details(r, &berthv1.TrafficMirrorStatus{}); status.GetTargetMac() != "" && status.GetSources() == 0 {
		return resource.Health{Summary: "nothing is copied: no running instance on the network is a source"}
	}
	return resource.Health{}
}

const (
	// The largest keys of ERSPAN and VXLAN.
	maxERSPANIndex, maxVNI = 1<<20 - 1, 1<<24 - 1
	// maxMirrorTargets limits the copies that tenants can make of a packet.
	maxMirrorTargets = 8
)

func validateTrafficMirror(m *berthv1.TrafficMirror) error {
	limit := uint32(math.MaxUint32)
	if m.GetTarget() != "" {
		limit = maxVNI
	} else if m.GetEncapsulation() == "erspan" {
		limit = maxERSPANIndex
	}
	if m.GetKey() >= limit { // the second direction uses the next key
		return resource.Invalid("key", "the key must be less than %d", limit)
	}
	return cmp.Or(
		resource.CheckNames("network", 1, m.GetNetwork()),
		checkMirrorReceiver(m),
		resource.CheckList("sources", m.GetSources(), 64, `use "JOB", "JOB.GROUP" or "JOB.GROUP[INDEX]"`, func(text string) error {
			if t, _ := tenantnet.ParseTarget(text); t.Job == "" {
				return fmt.Errorf("invalid source %.80q", text)
			}
			return nil
		}),
	)
}

func checkMirrorReceiver(m *berthv1.TrafficMirror) error {
	switch t, _ := tenantnet.ParseTarget(m.GetTarget()); {
	case (m.GetTarget() == "") == (m.GetCollector() == ""):
		return resource.Invalid("target", "a mirror needs either target or collector")
	case m.GetTarget() == "":
		return resource.CheckList("collector", []string{m.GetCollector()}, 1, "use an address that the nodes can reach", CheckUnicast)
	case !t.Instance:
		return resource.Invalid("target", "invalid target %.80q", m.GetTarget()).WithRemedy(`use an instance of the namespace, such as "ids.sensor[0]"`)
	case m.GetEncapsulation() == "erspan":
		return resource.Invalid("encapsulation", "a target always receives VXLAN").WithRemedy("remove encapsulation")
	}
	return nil
}

func admitTrafficMirror(a resource.Admission, m *berthv1.TrafficMirror) error {
	count := 0
	for r := range a.Others(TrafficMirror.Name, Network.Ref(a.Ref.GetNamespace(), m.GetNetwork())) {
		if TrafficMirror.Spec(r).GetTarget() != "" {
			count++
		}
	}
	if m.GetTarget() != "" && count >= maxMirrorTargets {
		return resource.Conflict("network", "network %q has reached the limit of %d mirrors with a target", m.GetNetwork(), maxMirrorTargets).WithRemedy("delete one, or add the sources to one")
	}
	return nil
}
