package northbound

import (
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// applyFormer reloads a network whose ports have changed, if the last one has left a former subnet.
func (p *projector) applyFormer(o owner) {
	s := p.world.space(o.namespace)
	n := s.networks[o.name]
	if n == nil {
		return
	}
	if former := formerOf(n.subnets); len(former) > 0 && !slices.Equal(former, formerOf(networkkind.SubnetsOf(p.world.view, s.resources[o]))) {
		p.applyResources(map[owner]bool{o: true})
	}
}

// markFollowers marks the resources that may depend on any port of a network: mirrors with a target, and
// floating IPs that lead to an address.
func (p *projector) markFollowers(network owner) {
	s := p.world.space(network.namespace)
	for name, m := range s.mirrors {
		if m.GetTarget() != "" {
			p.dirty[owner{kindMirror, s.name, name}] = true
		}
	}
	toAddress := func(fw *berthv1.PortForward) bool { return parseAddresses(fw.GetTarget()) != nil }
	for _, f := range s.floating {
		if f.spec.GetNetwork() == network.name && (parseAddresses(f.spec.GetTarget()) != nil || slices.ContainsFunc(f.spec.GetForwards(), toAddress)) {
			p.dirty[f.owner] = true
		}
	}
}

// markUplinks marks the routers whose uplinkAddresses may depend on a dirty floating IP.
func (p *projector) markUplinks() {
	type user struct {
		space    *space
		external *external
	}
	users := map[user]bool{}
	for o := range p.dirty {
		if o.kind != kindFloating {
			continue
		}
		s := p.world.space(o.namespace)
		if c := s.claims[o]; c != nil && c.external != nil && c.external.severalBlocks() {
			users[user{s, c.external}] = true
		}
	}
	for u := range users {
		for _, r := range u.space.uplinked(u.external) {
			p.dirty[r.owner] = true
		}
	}
}
