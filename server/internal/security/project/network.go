package project

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// network plans the network, its gateway and its security group. It reports whether the project has a network.
func (p *planner) network() bool {
	const name, effect = securitykind.ProjectPartName, ", so workloads are on the nodes' bridges, where other tenants can reach the ports that they publish"
	stored, outcome := p.View.Resource(networkkind.Network.Ref(p.name, name)), Unchanged
	switch ovn := p.View.Resource(networkkind.OVN.Ref("", networkkind.OVN.FixedName)); {
	case stored != nil:
	case p.omits("network"):
		p.skip("network", "the template omits it"+effect, "")
		return false
	case ovn == nil && !p.StartsOVN || ovn.GetDeleteTime() != nil:
		p.skip("network", "tenant networks are not enabled"+effect, "run "+networkkind.OVN.EnabledBy)
		return false
	}
	n := proto.CloneOf(cmp.Or(networkkind.Network.Spec(stored), p.template.GetNetwork(), securitykind.BuiltinProjectTemplate.GetNetwork()))
	gateway := p.gateway(stored, n)
	if stored == nil || gateway.GetOutcome() == Created || stored.GetDeleteTime() != nil { // the last is refused until the network is gone
		outcome = p.set(networkkind.Network, name, n)
	}
	p.part("network", outcome, "%q with %s, which new workloads join", name, strings.Join(n.GetSubnets(), " and "))
	p.Parts = append(p.Parts, gateway)

	outcome, detail := Unchanged, "for the workloads that join the network by default"
	if p.View.Resource(networkkind.SecurityGroup.Ref(p.name, name)) == nil {
		if p.template.GetSecurityGroup() == nil {
			detail = "admits connections only from the project's network"
		}
		outcome = p.set(networkkind.SecurityGroup, name, cmp.Or(p.template.GetSecurityGroup(), securitykind.BuiltinProjectTemplate.GetSecurityGroup()))
	}
	p.part("security_group", outcome, "%q %s", name, detail)
	if p.defaults.GetNetwork() == "" {
		p.defaults.Network, p.defaults.SecurityGroups = name, []string{name}
	}
	return true
}

// gateway sets the gateway in n, unless the stored network, which may be nil, has a gateway or a router.
func (p *planner) gateway(stored *berthv1.Resource, n *berthv1.TenantNetwork) *berthv1.ProjectPart {
	part := func(outcome, detail, remedy string) *berthv1.ProjectPart {
		if outcome == Skipped {
			detail += ", so workloads have no outside access and no public IPs"
		}
		return &berthv1.ProjectPart{Name: "gateway", Outcome: outcome, Detail: detail, Remedy: remedy}
	}
	const through = "outside access through the external network %q"
	if stored != nil {
		if n.GetGateway() != "" {
			return part(Unchanged, fmt.Sprintf(through, n.GetGateway()), "")
		}
		for user := range p.View.ResourceUsers(stored.Ref()) {
			if user.GetKind() == networkkind.Router.Name {
				return part(Unchanged, fmt.Sprintf("the network is on router %q", user.GetName()), "")
			}
		}
	}
	wanted := p.template.GetNetwork().GetGateway()
	var open []string
	for r := range p.View.Resources(networkkind.ExternalNetwork.Name, "") {
		allowed := networkkind.ExternalNetwork.Spec(r).GetNamespaces()
		if r.GetDeleteTime() == nil && cmp.Or(wanted, r.GetName()) == r.GetName() && (len(allowed) == 0 || slices.Contains(allowed, p.name)) {
			open = append(open, r.GetName())
		}
	}
	switch n.Gateway = ""; {
	case p.omits("gateway"):
		return part(Skipped, "the template omits it", "")
	case len(open) == 0 && wanted != "":
		return part(Skipped, fmt.Sprintf("external_network %q does not exist or is closed to the project", wanted), "declare it, or add the project to its namespaces")
	case len(open) == 0:
		return part(Skipped, "no external_network is open to the project", "declare one with berth apply")
	case len(open) > 1:
		return part(Skipped, "the template does not choose among the external networks "+strings.Join(open, ", "), "set gateway in the network of the project_template")
	}
	n.Gateway = open[0]
	return part(Created, fmt.Sprintf(through, n.GetGateway()), "")
}
