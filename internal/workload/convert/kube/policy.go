package kube

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/workload/convert/translate"
)

// direction is Ingress or Egress.
type direction struct{ policyType, block, peers string }

var directions = []direction{{"Ingress", "ingress", "from"}, {"Egress", "egress", "to"}}

// noDestination is a documentation address. An egress rule for it alone refuses all traffic, whereas a
// group without egress rules allows all.
const noDestination = "192.0.2.0/32"

// declarePolicies converts the NetworkPolicies into a security group for each workload, which has the
// rules of all policies that select the workload. What cannot be converted is left out, and so refused.
func (c *kubeNamespace) declarePolicies() {
	policies := c.ofKind("NetworkPolicy")
	if len(policies) == 0 {
		return
	}
	groups, isolated := map[*workload]*translate.Block{}, map[*workload][]direction{}
	for _, w := range c.workloads {
		if !w.onHost {
			groups[w] = c.declare("security_group", w.jobName)
			w.group.Section("network").Children[0].SetList("security_groups", []string{w.jobName})
		}
	}
	for _, o := range policies {
		selector := cmp.Or(o.spec.Block("podSelector"), &translate.Node{})
		matched := slices.DeleteFunc(c.selected(selector), func(w *workload) bool { return w.onHost })
		if len(matched) == 0 {
			c.Drop(c.File, o.root, "it selects no workload of the input")
			continue
		}
		notes, types := groups[matched[0]], o.spec.Texts("policyTypes")
		if isImplied(selector) {
			c.Once(translate.Info, notes, selector, "policies apply only to the workloads of the input")
		}
		for _, d := range directions {
			if !slices.Contains(types, d.policyType) && (len(types) > 0 || d.block == "egress" && len(o.spec.Peek("egress").Items()) == 0) {
				c.Omit(translate.Info, notes, o.spec.Peek(d.block), "policyTypes does not enable it")
				continue
			}
			for _, w := range matched {
				isolated[w] = append(isolated[w], d)
			}
			for _, rule := range o.spec.Blocks(d.block) {
				c.policyRule(notes, d, rule, matched, groups)
			}
		}
		c.finish(notes, o)
	}
	for w, b := range groups {
		if !slices.Contains(isolated[w], directions[0]) {
			b.Add("ingress", "")
		}
		if slices.Contains(isolated[w], directions[1]) && !slices.ContainsFunc(b.Children, func(rule *translate.Block) bool { return rule.Kind == "egress" }) {
			b.Add("egress", "").SetList("to", []string{noDestination})
		}
	}
}

// policyRule adds a rule to the groups of the matched workloads.
func (c *kubeNamespace) policyRule(notes *translate.Block, d direction, rule *translate.Node, matched []*workload, groups map[*workload]*translate.Block) {
	var peers []string
	for _, n := range rule.Blocks(d.peers) {
		peers = append(peers, c.policyPeers(notes, n)...)
	}
	slices.Sort(peers)
	peers = slices.Compact(peers)
	rule.Blocks("ports")
	for _, field := range rule.Children {
		if !field.Used || field.Kind != translate.ListNode { // ignoring it would allow too much
			c.fail(field, "a rule has only the lists %s and ports", d.peers)
		}
	}
	for _, w := range matched {
		servers := c.workloads // named ports are those of the destination
		if d.block == "ingress" {
			servers = []*workload{w}
		}
		ports := c.policyPorts(rule.Blocks("ports"), servers)
		if len(peers) == 0 && len(rule.Peek(d.peers).Items()) > 0 || len(ports) == 0 && len(rule.Peek("ports").Items()) > 0 || !c.spend(rule, 32*(len(peers)+len(ports))) {
			continue
		}
		b := groups[w].Add(d.block, "")
		b.SetList("ports", ports)
		b.SetList(d.peers, peers)
	}
}

func (c *kubeNamespace) policyPorts(nodes []*translate.Node, servers []*workload) (ports []string) {
	for _, n := range nodes {
		protocol, port := strings.ToLower(cmp.Or(n.Get("protocol").Text(), "TCP")), n.Get("port").Text()
		switch end := c.integer(n.Get("endPort"), 0); {
		case !c.spend(n, len(servers)):
		case port == "":
			ports = append(ports, protocol)
		case end > 0:
			ports = append(ports, fmt.Sprintf("%s-%d/%s", port, end, protocol))
		default:
			for _, w := range servers {
				if number := w.portNumber(port); number > 0 {
					ports = append(ports, strconv.Itoa(number)+"/"+protocol)
				}
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

func (c *kubeNamespace) policyPeers(notes *translate.Block, n *translate.Node) (peers []string) {
	if block := n.Block("ipBlock"); block != nil {
		return c.ipBlock(block)
	}
	pods, namespaces := n.Block("podSelector"), n.Block("namespaceSelector")
	if namespaces != nil && !c.selects(namespaces, c.namespaceLabels()) {
		c.Omit(translate.Step, notes, n, "it selects other namespaces; Berth's DNS is always allowed, and an ingress controller becomes \"load_balancer:NAME\"")
		return nil
	}
	if c.selects(pods, nil); (pods != nil || namespaces != nil) && len(pods.Peek("matchLabels").Items())+len(pods.Peek("matchExpressions").Items()) == 0 {
		return []string{"network:" + c.network()}
	}
	for _, w := range c.selected(pods) {
		if !w.onHost {
			peers = append(peers, "group:"+w.jobName)
		}
	}
	if len(peers) == 0 {
		c.Omit(translate.Step, notes, n, "it selects no workload of the input; add rules for the peers, as \"service:NAME\" or \"load_balancer:NAME\"")
	}
	return peers
}

func (c *kubeNamespace) namespaceLabels() map[string]string {
	labels := map[string]string{"kubernetes.io/metadata.name": c.name}
	for _, o := range c.objects {
		if o.kind == "Namespace" && o.name == c.name {
			for _, label := range o.metadata.Peek("labels").Items() {
				labels[label.Name] = label.Text()
			}
		}
	}
	return labels
}

// ipBlock returns the prefixes that cover a CIDR without its exceptions.
func (c *kubeNamespace) ipBlock(n *translate.Node) (peers []string) {
	var prefixes []netip.Prefix
	for i, item := range slices.Concat([]*translate.Node{cmp.Or(n.Get("cidr"), n)}, n.All(translate.ScalarNode, "except")) {
		p, err := netip.ParsePrefix(item.Text())
		switch {
		case err != nil:
			c.fail(item, "%.60q is not a CIDR", item.Text())
		case i == 0:
			prefixes = []netip.Prefix{p.Masked()}
		case c.spend(item, 32*len(prefixes)):
			prefixes = SubtractPrefix(prefixes, p.Masked())
		}
	}
	for _, p := range prefixes {
		peers = append(peers, p.String())
	}
	return peers
}

// SubtractPrefix returns the prefixes without the addresses in hole.
func SubtractPrefix(prefixes []netip.Prefix, hole netip.Prefix) (rest []netip.Prefix) {
	for _, p := range prefixes {
		if !p.Overlaps(hole) {
			rest = append(rest, p)
			continue
		}
		for bit := p.Bits(); bit < hole.Bits(); bit++ { // at each level, keep the half that does not have the hole
			address := hole.Addr().AsSlice()
			address[bit/8] ^= 0x80 >> (bit % 8)
			sibling, _ := netip.AddrFromSlice(address)
			rest = append(rest, netip.PrefixFrom(sibling, bit+1).Masked())
		}
	}
	return rest
}
