package northbound

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func directionsOf(m *berthv1.TrafficMirror) []direction {
	switch m.GetDirection() {
	case ingress.name:
		return []direction{ingress}
	case egress.name:
		return []direction{egress}
	}
	return []direction{egress, ingress}
}

// mirror adds a row for each direction. Each becomes a tunnel, and Open vSwitch refuses two tunnels
// with the same collector and key.
func (p *projection) mirror(m *berthv1.TrafficMirror) {
	if m == nil {
		return
	}
	for i, d := range directionsOf(m) {
		p.add(d.name, &mirrorRule{
			Name: "berth." + p.owner.namespace + "." + p.owner.name + "." + d.name, Filter: d.pipeline,
			Sink: m.GetCollector(), Type: cmp.Or(m.GetEncapsulation(), "gre"), Index: int(m.GetKey() + uint32(i)),
		})
	}
}

// mirrorsOf returns the rows of the mirrors that select a port.
func (w *world) mirrorsOf(s *space, p *port) (rows []ref) {
	selects := func(text string) bool {
		target, err := tenantnet.ParseTarget(text)
		return err == nil && target.Matches(p.GetJob(), p.GetGroup(), p.GetIndex())
	}
	for name, m := range s.mirrors {
		if m.GetNetwork() == p.network() && (len(m.GetSources()) == 0 || slices.ContainsFunc(m.GetSources(), selects)) {
			for _, d := range directionsOf(m) {
				rows = append(rows, w.ref(owner{kindMirror, s.name, name}, tableMirror, d.name))
			}
		}
	}
	return rows
}
