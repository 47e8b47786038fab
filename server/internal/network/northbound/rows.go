package northbound

import (
	"crypto/sha256"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/ovn-kubernetes/libovsdb/model"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The keys in external_ids that mark a row as Berth's.
const (
	markCluster = "berth-cluster"
	markOwner   = "berth-owner"
)

// The kinds of owners.
var (
	kindNetwork  = networkkind.Network.Name
	kindRouter   = networkkind.Router.Name
	kindGroup    = networkkind.SecurityGroup.Name
	kindFloating = networkkind.FloatingIP.Name
	kindMirror   = networkkind.TrafficMirror.Name
	kindVirtual  = networkkind.VirtualIP.Name
	kindExternal = networkkind.ExternalNetwork.Name
	kindVPN      = networkkind.VPN.Name
	kindNAT64    = networkkind.NAT64.Name
	kindBGP      = networkkind.BGP.Name
	// namespacedKinds are the kinds of resources in a space.
	namespacedKinds = []string{kindNetwork, kindRouter, kindGroup, kindFloating, kindMirror, kindVirtual, kindVPN, kindNAT64}
)

// The kinds of owners that are not resources.
const (
	kindPort    = "port" // its name is "NETWORK/PORT"
	kindService = "service"
	kindEgress  = "egress"
)

// owner is the object from which a set of rows follows.
type owner struct{ kind, namespace, name string }

func ownerOf(r *berthv1.Resource) owner { return owner{r.GetKind(), r.GetNamespace(), r.GetName()} }

func (o owner) String() string { return o.kind + "/" + o.namespace + "/" + o.name }

func parseOwner(text string) (o owner) {
	var rest string
	o.kind, rest, _ = strings.Cut(text, "/")
	o.namespace, o.name, _ = strings.Cut(rest, "/")
	return o
}

// ref identifies a row. Its UUID is a hash of the cluster ID, the owner, the table and a key. So
// rows can refer to each other without lookups, and two leaders cannot create a row twice.
type ref struct {
	owner       owner
	table, uuid string
}

func (w *world) hash(parts ...string) [sha256.Size]byte {
	return sha256.Sum256([]byte(w.cluster + "\x00" + strings.Join(parts, "\x00")))
}

func (w *world) ref(o owner, table, key string) ref {
	sum := w.hash(o.String(), table, key)
	return ref{o, table, uuid.UUID(sum[:16]).String()}
}

// mac returns the MAC address of a router port. Workloads cannot have the prefix 02:be.
func (w *world) mac(name string) net.HardwareAddr {
	sum := w.hash(name)
	return append(net.HardwareAddr{0x02, 0xbe}, sum[:4]...)
}

// row is a desired row.
type row struct {
	ref
	model model.Model
	// parents list the row in a member column. uses are the rows that its own columns refer to.
	parents, uses []ref
}

// projection is the desired rows and the status of an owner.
type projection struct {
	*world
	owner owner
	rows  []*row
	// reasons explain why the owner is not ready.
	reasons []string
	details proto.Message
	nodes   []string
}

// add adds a row. The key must be unique among the owner's rows in the table.
func (p *projection) add(key string, m model.Model, parents ...ref) *row {
	*externalIDsOf(m) = map[string]string{markCluster: p.cluster, markOwner: p.owner.String()}
	r := &row{ref: p.ref(p.owner, tableOf[reflect.TypeOf(m)], key), model: m, parents: parents}
	p.rows = append(p.rows, r)
	return r
}

func (p *projection) notReady(format string, args ...any) {
	if reason := fmt.Sprintf(format, args...); !slices.Contains(p.reasons, reason) {
		p.reasons = append(p.reasons, reason)
	}
}

// project returns the desired rows of an owner. An owner that does not exist has none.
func (w *world) project(o owner) *projection {
	p := &projection{world: w, owner: o}
	if o.kind == kindExternal {
		p.externalNetwork(w.external(o.name))
		return p
	}
	if o == exceptionsOwner {
		p.exceptions()
		return p
	}
	if o.kind == kindBGP {
		p.bgp(live(w.view.Resource(networkkind.BGP.Ref("", o.name))))
		return p
	}
	s := w.space(o.namespace)
	p.reasons = append(p.reasons, s.problems[o]...)
	switch o.kind {
	case kindPort:
		p.port(s, w.usage.ports[o])
	case kindNetwork:
		p.network(s.networks[o.name])
	case kindRouter:
		p.explicitRouter(s.routers[o.name])
	case kindGroup, kindService:
		p.portSet(s)
	case kindFloating:
		p.floatingIP(s, s.floatingIP(o.name))
	case kindVirtual:
		p.virtualIP(s.virtual[o.name])
	case kindMirror:
		p.mirror(s, s.mirrors[o.name])
	case kindVPN:
		p.vpn(s)
	case kindNAT64:
		p.nat64(s.sites[o])
	}
	return p
}
