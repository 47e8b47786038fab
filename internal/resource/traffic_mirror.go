package resource

import (
	"cmp"
	"fmt"
	"math"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TrafficMirror is the kind "traffic_mirror".
var TrafficMirror = &Kind[*berthv1.TrafficMirror]{
	Info: Info{
		Name: "traffic_mirror", Description: "Copies the packets of workloads to an instance or a collector.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", OperatorField: "collector", Controllers: []string{"traffic_mirror"},
		Health: mirrorHealth,
	},
	Example:  &berthv1.TrafficMirror{Network: "shop", Sources: []string{"shop.web"}, Target: "ids.sensor[0]"},
	Validate: validateTrafficMirror,
	Refs:     func(m *berthv1.TrafficMirror) []Ref { return refsTo("network", m.GetNetwork()) },
	Needs: func(m *berthv1.TrafficMirror) []Need {
		if m.GetTarget() == "" {
			return nil
		}
		return []Need{{"exec", "target"}, {"secret-read", "target"}} // as for a capture of a workload that has secrets
	},
	Columns: []Column[*berthv1.TrafficMirror]{
		{"network", (*berthv1.TrafficMirror).GetNetwork},
		{"sources", func(m *berthv1.TrafficMirror) string { return cmp.Or(join(m.GetSources()), "all") }},
		{"direction", (*berthv1.TrafficMirror).GetDirection},
		{"collector", func(m *berthv1.TrafficMirror) string { return m.GetCollector() + m.GetTarget() }},
	},
}

// mirrorHealth warns about a mirror whose target runs but receives nothing.
func mirrorHealth(r *berthv1.Resource) Health {
	if status := Details(r, &berthv1.TrafficMirrorStatus{}); status.GetTargetMac() != "" && status.GetSources() == 0 {
		return Health{Summary: "nothing is copied: no running instance on the network is a source"}
	}
	return Health{}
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
		return invalid("key", "the key must be less than %d", limit)
	}
	return cmp.Or(
		checkNames("network", 1, m.GetNetwork()),
		checkMirrorReceiver(m),
		checkList("sources", m.GetSources(), 64, `use "JOB", "JOB.GROUP" or "JOB.GROUP[INDEX]"`, func(text string) error {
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
		return invalid("target", "a mirror needs either target or collector")
	case m.GetTarget() == "":
		return checkList("collector", []string{m.GetCollector()}, 1, "use an address that the nodes can reach", checkUnicast)
	case !t.Instance:
		return invalid("target", "invalid target %.80q", m.GetTarget()).WithRemedy(`use an instance of the namespace, such as "ids.sensor[0]"`)
	case m.GetEncapsulation() == "erspan":
		return invalid("encapsulation", "a target always receives VXLAN").WithRemedy("remove encapsulation")
	}
	return nil
}

func admitTrafficMirror(a Admission, m *berthv1.TrafficMirror) error {
	count := 0
	for r := range a.others(TrafficMirror.Name, Network.Ref(a.Ref.GetNamespace(), m.GetNetwork())) {
		if TrafficMirror.Spec(r).GetTarget() != "" {
			count++
		}
	}
	if m.GetTarget() != "" && count >= maxMirrorTargets {
		return conflict("network", "network %q has reached the limit of %d mirrors with a target", m.GetNetwork(), maxMirrorTargets).WithRemedy("delete one, or add the sources to one")
	}
	return nil
}
