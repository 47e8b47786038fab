package apply_test

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// names are those of every kind. The kinds' examples refer to them.
var names = []string{"shop", "public", "main"}

// configuration is a valid set of resources, by key. Each was admitted after those before it, so its
// validity does not depend on the code under test.
type configuration map[string]*berthv1.Resource

func (c configuration) Resource(ref *berthv1.ResourceRef) *berthv1.Resource { return c[ref.Key()] }

func (c configuration) where(keep func(*berthv1.Resource) bool) iter.Seq[*berthv1.Resource] {
	var all []*berthv1.Resource
	for _, key := range slices.Sorted(maps.Keys(c)) {
		if keep(c[key]) {
			all = append(all, c[key])
		}
	}
	return slices.Values(all)
}

func (c configuration) Resources(kind, namespace string) iter.Seq[*berthv1.Resource] {
	return c.where(func(r *berthv1.Resource) bool {
		return r.GetKind() == kind && (namespace == "" || r.GetNamespace() == namespace)
	})
}

func (c configuration) ResourceUsers(ref *berthv1.ResourceRef) iter.Seq[*berthv1.Resource] {
	return c.where(func(r *berthv1.Resource) bool {
		return slices.ContainsFunc(r.GetReferences(), func(to *berthv1.ResourceRef) bool { return to.Key() == ref.Key() })
	})
}

func (configuration) FeatureLevel() uint32 { return berthv1.FeatureLevel() }

func (c configuration) VirtualIPAt(namespace, _ string, address netip.Addr) *berthv1.Resource {
	for r := range c.Resources(networkkind.VirtualIP.Name, namespace) {
		if resource.Requests(r, address) {
			return r
		}
	}
	return nil
}

func (configuration) Ports(string, string) iter.Seq[*berthv1.NetworkPort] {
	return slices.Values([]*berthv1.NetworkPort{})
}
func (configuration) PortAt(string, string, netip.Addr) *berthv1.NetworkPort { return nil }
func (configuration) Node(string) *berthv1.Node                              { return nil }

// add adds a resource if that is valid.
func (c configuration) add(kind resource.Definition, ref *berthv1.ResourceRef, spec proto.Message) bool {
	jobspec.ApplyDefaults(spec)
	refs, err := kind.Check(spec)
	r := &berthv1.Resource{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Spec: resource.Encode(spec)}
	for _, to := range refs {
		r.References = append(r.References, resource.Lookup(to.Kind).About().Ref(ref.GetNamespace(), to.Name))
	}
	if err != nil || len(jobspec.ValidateMessage(spec, "")) > 0 || kind.About().CheckName(ref.GetName()) != nil ||
		slices.ContainsFunc(r.GetReferences(), func(to *berthv1.ResourceRef) bool { return c.Resource(to) == nil }) ||
		kind.Admits(resource.Admission{State: c, Ref: ref}, r.GetSpec()) != nil {
		return false
	}
	// Admission does not see the floating IPs that load balancers will create.
	address, _ := netip.ParseAddr(r.GetSpec().GetFields()["address"].GetStringValue())
	if external := r.GetSpec().GetFields()["external_addresses"].GetListValue().GetValues(); len(external) > 0 {
		address = netip.MustParseAddr(external[0].GetStringValue())
	}
	for range c.where(func(other *berthv1.Resource) bool { return resource.Requests(other, address) }) {
		return false
	}
	c[ref.Key()] = r
	return true
}

// generator draws specs from so few values that two configurations often assign one to different resources.
type generator struct{ *rand.Rand }

func pick[T any](g generator, values ...T) T { return values[g.IntN(len(values))] }

// external returns an external network, and a field with one of its addresses. Resources named "main"
// get a free address, which is never among the fixed ones.
func (g generator) external(name, format string) (network, address string) {
	i := g.IntN(2)
	if name != "main" {
		address = fmt.Sprintf(format, fmt.Sprintf("%s.%d", externalSubnets[i], 90+g.IntN(5)))
	}
	return []string{"public", "main"}[i], address
}

var externalSubnets = []string{"203.0.113", "198.51.100"}

func (g generator) gateway(name string) string {
	if g.IntN(3) == 0 {
		return ""
	}
	network, address := g.external(name, `, "external_addresses": [%q]`)
	return fmt.Sprintf(`, "gateway": %q%s`, network, address)
}

func (g generator) someNames() string {
	return `["` + strings.Join(pick(g, names[:1], names[1:2], names[2:], names[:2], names[1:]), `", "`) + `"]`
}

// fields returns the fields, in JSON, that replace those of a kind's example.
func (g generator) fields(kind, name string) string {
	index := slices.Index(names, name)
	switch kind {
	case "ovn":
		return fmt.Sprintf(`"external": {"northbound": [%q]}`, northbound)
	case "admission_webhook": // that namespace has no jobs, so nothing is sent
		return `"namespaces": ["shop"]`
	case "backup_target":
		return `"verify": "never"`
	case "ceph": // racks need nodes
		return `"failure_domain": "host"`
	case "replication": // it is never pruned, so a later one cannot take its VM
		return fmt.Sprintf(`"vm": %q`, name)
	case "storage_pool": // a Ceph pool has only one mirror
		return fmt.Sprintf(`"rbd": {"monitors": ["192.0.2.11"], "pool": %q}`, name)
	case "cluster_backup":
		return fmt.Sprintf(`"target": %q`, pick(g, names...))
	case "notification": // no job has that name, so nothing is sent
		return `"type": "mail", "severity": "none", "job_events": ["failed"], "jobs": ["none"]`
	case "image_policy":
		return `"exempt_drivers": ["mock"]`
	case "external_network":
		subnet := []string{"192.0.2", externalSubnets[0], externalSubnets[1]}[index]
		return fmt.Sprintf(`"physical": {"name": "uplink", "vlan": %d}, "subnets": ["%[2]s.0/24"], "ranges": ["%[2]s.10-%[2]s.99"], "quota": 50`, g.IntN(4), subnet)
	case "address_pool":
		return fmt.Sprintf(`"ranges": ["172.16.%[1]d.10-172.16.%[1]d.99", "172.17.%[2]d.0/24", "fd16:%[1]d::10-fd16:%[1]d::99"]`, index, g.IntN(3))
	case "network": // "shop" keeps its subnet, because it has assigned addresses
		return fmt.Sprintf(`"subnets": ["10.%d.0.0/24"]`, 20+min(index, 1)*(1+g.IntN(2))) + pick(g, "", "", g.gateway(name))
	case "router":
		network, address := g.external(name, `, "external_addresses": [%q]`)
		return fmt.Sprintf(`"networks": %s, "gateway": %q%s`, g.someNames(), network, address)
	case "floating_ip", "vpn":
		network, address := g.external(name, `, "address": %q`)
		if kind == "vpn" {
			address += fmt.Sprintf(`, "router": %q, "remote_address": "192.0.2.200", "remote_subnets": ["192.168.%d.0/24"]`, pick(g, names...), g.IntN(3))
		}
		return fmt.Sprintf(`"external_network": %q%s`, network, address)
	case "nat64":
		return fmt.Sprintf(`"router": %q`, pick(g, names...))
	case "virtual_ip":
		return []string{fmt.Sprintf(`"addresses": ["10.20.0.%d"]`, 50+g.IntN(2)), ""}[index/2]
	case "dns_zone":
		return fmt.Sprintf(`"domain": %q, "networks": %s`, pick(g, "a.example", "b.example"), g.someNames())
	case "security_group":
		return fmt.Sprintf(`"ingress": [{"from": [%q]}]`, pick(g, "10.0.0.0/8", "group:"+pick(g, names...), "network:"+pick(g, names...)))
	case "load_balancer":
		return g.loadBalancer(name)
	}
	return ""
}

func (g generator) loadBalancer(name string) string {
	listeners := fmt.Sprintf(`"listeners": [{"name": "l", "port": 80, "routes": [{"host": "%s.example.com", "service": "web", "arch_weights": {"amd64": 2}}]}], `, pick(g, "a", "b", "c", "d"))
	if g.IntN(2) == 0 {
		network, address := g.external(name, `, "address": %q`)
		return listeners + fmt.Sprintf(`"network": "shop", "external_network": %q%s`, network, address)
	}
	if name == "main" {
		return listeners + `"address_pool": "shop"`
	}
	return listeners + fmt.Sprintf(`"address_pool": "shop", "address": "172.16.0.%d"`, 90+g.IntN(2))
}

// spec returns a variation of a kind's example, which may be invalid.
func (g generator) spec(kind resource.Definition, name string) proto.Message {
	spec, fields := kind.New(), kind.New()
	if err := cmp.Or(resource.Decode(kind.Describe().GetExample(), spec), protojson.Unmarshal([]byte("{"+g.fields(kind.About().Name, name)+"}"), fields)); err != nil {
		panic(err)
	}
	m := spec.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		values := proto.GetExtension(f.Options(), berthv1.E_Spec).(*berthv1.SpecOptions).GetValues()
		switch {
		case fields.ProtoReflect().Has(f):
			m.Set(f, fields.ProtoReflect().Get(f))
		case f.IsList() || kind.About().OneTime || g.IntN(3) > 0:
		case f.Kind() == protoreflect.BoolKind:
			m.Set(f, protoreflect.ValueOfBool(g.IntN(2) == 0))
		case len(values) > 0:
			m.Set(f, protoreflect.ValueOfString(pick(g, values...)))
		}
	}
	if b, ok := spec.(*berthv1.LoadBalancer); ok && b.GetNetwork() != "" { // only the pools have IPv6
		b.DualStack = false
	}
	return spec
}

// generatedKinds returns the kinds that files declare. Sets are what the test applies with.
func generatedKinds() []resource.Definition {
	return slices.DeleteFunc(slices.Clone(resource.Kinds()), func(k resource.Definition) bool {
		return k.About().ManagedBy != "" || k == resource.ApplySet || k == vmkind.VM // a VM needs a node and an image
	})
}

// choose returns the resources that a configuration should have.
func (g generator) choose() (refs []*berthv1.ResourceRef) {
	for _, kind := range generatedKinds() {
		info := kind.About()
		some, percent := names, 25
		if info.FixedName != "" || info.Scope == resource.PerNamespace {
			some, percent = []string{cmp.Or(info.FixedName, "shop")}, 50
		}
		if g.fields(info.Name, "shop") != "" {
			percent = 70
		}
		for _, name := range some {
			if g.IntN(100) < percent || kind == networkkind.OVN {
				namespace := pick(g, "default", "default", "default", "default", "team")
				if kind == workloadkind.WorkloadDefaults { // a rebuilt cluster would apply them to older jobs too
					namespace = "team"
				}
				refs = append(refs, info.Ref(namespace, name))
			}
		}
	}
	return refs
}

// configuration returns valid specs for as many of the resources as it can.
func (g generator) configuration(refs []*berthv1.ResourceRef) configuration {
	c := configuration{}
	for range 12 {
		for _, i := range g.Perm(len(refs)) {
			if kind := resource.Lookup(refs[i].GetKind()); c.Resource(refs[i]) == nil {
				c.add(kind, refs[i], g.spec(kind, refs[i].GetName()))
			}
		}
	}
	return c
}

// variation returns another configuration of the same resources. It falls back on c.
func (g generator) variation(c configuration) configuration {
	var refs []*berthv1.ResourceRef
	for _, key := range slices.Sorted(maps.Keys(c)) {
		refs = append(refs, c[key].Ref())
	}
	for range 30 {
		if next := g.configuration(refs); len(next) == len(c) {
			return next
		}
	}
	return c
}

// file returns a configuration in a random order, together with objects of the other kinds.
func (g generator) file(c configuration) string {
	var docs []*jobspec.Document
	for _, key := range slices.Sorted(maps.Keys(c)) {
		r, kind := c[key], resource.Lookup(c[key].GetKind())
		doc := &jobspec.Document{Kind: r.GetKind(), Name: r.GetName(), Spec: kind.New()}
		if kind.About().Scope == resource.Namespaced {
			doc.Namespace = r.GetNamespace()
		}
		_ = resource.Decode(r.GetSpec(), doc.Spec) // add has encoded it
		docs = append(docs, doc)
	}
	g.Shuffle(len(docs), func(i, j int) { docs[i], docs[j] = docs[j], docs[i] })
	text, err := jobspec.MarshalDocuments(docs, jobspec.HCL)
	if err != nil {
		panic(err)
	}
	network := ""
	if name := pick(g, names...); c.Resource(networkkind.Network.Ref("default", name)) != nil {
		network = fmt.Sprintf("network {\nattach %q {}\n}\n", name)
	}
	return fmt.Sprintf(`%s
namespace "shop" {}
namespace "team" { weight = %d }
job "web" {
  group "g" {
    %stask "t" { driver = "mock" }
  }
}
%s`, text, 1+g.IntN(3), network, installation(pick(g, "one", "two"), fmt.Sprintf(`values = { word = %q }`, pick(g, "a", "b")), ""))
}

// volumes returns volumes that grow with each round, and a clone that precedes its source.
func (g generator) volumes(round int) string {
	text := block("volume", fmt.Sprint("copy", round), `clone = "shop"`)
	for _, name := range names {
		lines := []string{
			`node = "n1"`, fmt.Sprintf(`size = "%dMiB"`, 64*(round+1)), fmt.Sprintf("iops = %d", 100*g.IntN(3)), fmt.Sprintf("follow = %t", g.IntN(2) == 0),
		}
		if name != "shop" {
			lines = append(lines, fmt.Sprintf("namespace = %q", pick(g, "default", "team")))
		}
		text += block("volume", name, lines...)
	}
	return text
}

// installation returns the block of a small pack with further objects.
func installation(name, attributes, objects string) string {
	return fmt.Sprintf(`installation %q {
  %s
  files = {
    "pack.hcl" = <<-END
      pack "small" {
        version     = "1.0.0"
        description = "A test"
        secret "token" {}
        port "http" { prefer = 8080 }
      }
      variable "word" { default = "none" }
    END
    "objects.hcl" = <<-END
      job {
        name = pack.name
        meta = { word = var.word, port = "$${pack.ports.http}" }
        group "g" {
          task "t" { driver = "mock" }
        }
      }
      %s
    END
  }
}
`, name, attributes, objects)
}
