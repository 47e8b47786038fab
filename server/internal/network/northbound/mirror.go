package northbound

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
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
func (p *projection) mirror(s *space, m *berthv1.TrafficMirror) {
	if m == nil {
		return
	}
	if m.GetTarget() != "" {
		p.mirrorToTarget(s, m)
		return
	}
	p.details = &berthv1.TrafficMirrorStatus{} // it may have had a target
	for i, d := range directionsOf(m) {
		p.add(d.name, &mirrorRule{
			Name: "berth." + p.owner.namespace + "." + p.owner.name + "." + d.name, Filter: d.pipeline,
			Sink: m.GetCollector(), Type: cmp.Or(m.GetEncapsulation(), "gre"), Index: int(m.GetKey() + uint32(i)),
		})
	}
}

// namesInstance reports whether a source or target of a mirror names the instance of a port.
func namesInstance(text string, p *berthv1.NetworkPort) bool {
	target, err := tenantnet.ParseTarget(text)
	return err == nil && target.Matches(p.GetJob(), p.GetGroup(), p.GetIndex())
}

// mirrors reports whether a mirror copies the packets of a port of its namespace.
func mirrors(m *berthv1.TrafficMirror, p *berthv1.NetworkPort) bool {
	return m.GetNetwork() == p.GetGrant().GetNetwork() && !namesInstance(m.GetTarget(), p) &&
		(len(m.GetSources()) == 0 || slices.ContainsFunc(m.GetSources(), func(text string) bool { return namesInstance(text, p) }))
}

// mirrorsOf returns the rows of the mirrors with a collector that select a port.
func (w *world) mirrorsOf(s *space, p *port) (rows []ref) {
	for name, m := range s.mirrors {
		if m.GetTarget() == "" && mirrors(m, p.NetworkPort) {
			for _, d := range directionsOf(m) {
				rows = append(rows, w.ref(owner{kindMirror, s.name, name}, tableMirror, d.name))
			}
		}
	}
	return rows
}
