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
		Name: "traffic_mirror", Description: "Copies the packets of workloads to a collector.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "cluster-write", Controllers: []string{"traffic_mirror"},
	},
	Example:  &berthv1.TrafficMirror{Network: "shop", Sources: []string{"shop.web"}, Collector: "192.0.2.9"},
	Validate: validateTrafficMirror,
	Refs:     func(m *berthv1.TrafficMirror) []Ref { return refsTo("network", m.GetNetwork()) },
	Columns: []Column[*berthv1.TrafficMirror]{
		{"network", (*berthv1.TrafficMirror).GetNetwork},
		{"sources", func(m *berthv1.TrafficMirror) string { return cmp.Or(join(m.GetSources()), "all") }},
		{"direction", (*berthv1.TrafficMirror).GetDirection},
		{"collector", (*berthv1.TrafficMirror).GetCollector},
	},
}

// maxERSPANIndex is the largest value of ERSPAN's 20-bit index.
const maxERSPANIndex = 1<<20 - 1

func validateTrafficMirror(m *berthv1.TrafficMirror) error {
	limit := uint32(math.MaxUint32)
	if m.GetEncapsulation() == "erspan" {
		limit = maxERSPANIndex
	}
	if m.GetKey() >= limit { // the second direction uses the next key
		return invalid("key", "the key must be less than %d", limit)
	}
	return cmp.Or(
		checkNames("network", 1, m.GetNetwork()),
		checkList("collector", []string{m.GetCollector()}, 1, "use an address that the nodes can reach", checkUnicast),
		checkList("sources", m.GetSources(), 64, `use "JOB", "JOB.GROUP" or "JOB.GROUP[INDEX]"`, func(text string) error {
			if t, _ := tenantnet.ParseTarget(text); t.Job == "" {
				return fmt.Errorf("invalid source %.80q", text)
			}
			return nil
		}),
	)
}
