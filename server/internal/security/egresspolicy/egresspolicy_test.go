package egresspolicy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
)

func viewOf(write func(*state.Tx)) *state.View {
	store := state.New()
	store.Update(1, time.Now(), write)
	return store.View()
}

func put(tx *state.Tx, kind, name string, spec proto.Message) {
	tx.PutResource(&berthv1.Resource{Kind: kind, Name: name, Spec: resource.Encode(spec)})
}

func fakeNames(answers map[string]string) *resolver {
	return &resolver{lookup: func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if answers[host] == "" {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.MustParseAddr(answers[host])}, nil
	}}
}

func TestRulesFollowFromTheCluster(t *testing.T) {
	view := viewOf(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "n1", Address: "10.0.0.1", HostAddresses: []string{"10.0.0.1", "10.0.0.130", "2001:db8::1"}, HostNetworks: []string{"10.0.0.0/23", "2001:db8::/64"}})
		tx.PutNode(&berthv1.Node{Id: "n2", Address: "198.51.100.7"})
		tx.PutMachine(&berthv1.Machine{Id: "m1", Name: "m1", Spec: &berthv1.MachineSpec{Bmc: "redfish://bmc.test:8443/redfish/v1/Systems/1"}})
		put(tx, "ceph", "default", &berthv1.Ceph{Network: "10.20.0.0/16"})
		put(tx, "storage_pool", "nfs", &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Source: "10.30.0.5:/export"}})
		put(tx, "storage_pool", "cifs", &berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{Source: "//10.31.0.5/share"}})
		put(tx, "storage_pool", "rbd", &berthv1.StoragePool{Rbd: &berthv1.RBDPool{Monitors: []string{"v2:10.32.0.5:3300", "[fd00:32::5]:6789"}}})
		put(tx, "storage_pool", "san", &berthv1.StoragePool{Lun: &berthv1.LUNPool{Targets: []string{"nvme+tcp://10.33.0.5:4420/nqn.x"}}})
		put(tx, "address_pool", "public", &berthv1.AddressPool{Ranges: []string{"10.0.0.128-10.0.0.140"}})
	})
	servers := []*berthv1.Member{{HttpAddress: "10.0.0.2:7460", GrpcAddress: "10.0.0.2:7461", RaftAddress: "10.0.0.2:7462"}, {HttpAddress: "127.0.0.1:7460"}}
	n, complete := survey(t.Context(), view, servers, fakeNames(map[string]string{"bmc.test": "10.9.0.17"}))
	if !complete {
		t.Error("the survey is incomplete")
	}
	rules := egress.NewRules(derive(&berthv1.EgressPolicy{AllowAddresses: []string{"10.0.1.20:443", "10.20.8.0/24"}, DenyAddresses: []string{"172.16.0.0/12"}}, n))
	for address, allowed := range map[string]bool{
		"10.0.0.1:22": false, "10.0.1.9:80": false, "[::ffff:10.0.0.1]:22": false, "[64:ff9b::a00:1]:22": false, "[2001:db8::9]:80": false,
		"198.51.100.7:22": false, "198.51.100.8:22": true, // only a private address implies its neighbours
		"10.9.0.17:443": false, "10.9.0.18:443": false, "10.9.1.1:443": true,
		"10.20.3.3:6800": false, "10.30.0.5:2049": false, "10.31.0.5:445": false, "10.32.0.9:6800": false, "[fd00:32::9]:6800": false, "10.33.0.5:4420": false,
		"10.0.0.129:443": true, "10.0.0.130:443": false, // a node's own address is not published
		"10.0.0.2:7460": true, "10.0.0.2:7461": true, "10.0.0.2:7462": false, "127.0.0.1:7460": false,
		"10.0.1.20:443": true, "10.0.1.20:22": false, "10.20.8.1:22": true, "172.20.0.1:80": false,
		"169.254.169.254:80": false, "10.50.0.1:80": true, "203.0.113.1:443": true,
	} {
		if rules.Allows(netip.MustParseAddrPort(address)) != allowed {
			t.Errorf("%s: want allowed = %t", address, allowed)
		}
	}
}

func TestNameThatStopsResolvingStaysDenied(t *testing.T) {
	answers := map[string]string{"nas.test": "10.30.0.5"}
	names := fakeNames(answers)
	names.resolve(t.Context(), []string{"nas.test"})
	clear(answers)
	if got, complete := names.resolve(t.Context(), []string{"nas.test"}); fmt.Sprint(got) != "[10.30.0.5]" || complete {
		t.Errorf("got %v, complete: %t", got, complete)
	}
}

func TestScatteredNodesFitIntoALogEntry(t *testing.T) {
	var n networks
	for i := range 20000 {
		n.hosts = append(n.hosts, netip.AddrFrom4([4]byte{198, 18, byte(i / 100), byte(2 * (i % 100))}))
	}
	status := derive(&berthv1.EgressPolicy{}, n)
	if size := proto.Size(resource.Encode(status)); size > fsm.MaxEntry/2 {
		t.Errorf("the status has %d bytes", size)
	}
	rules := egress.NewRules(status)
	for _, ip := range n.hosts {
		if rules.Allows(netip.AddrPortFrom(ip, 22)) {
			t.Fatalf("%s is allowed", ip)
		}
	}
}

func TestPortsThatWouldReachTheNode(t *testing.T) {
	allowing := viewOf(func(tx *state.Tx) {
		details := resource.Encode(&berthv1.EgressPolicyStatus{Allowed: []string{"127.0.0.1/32"}})
		tx.PutResource(&berthv1.Resource{Kind: kind.Name, Name: securitykind.EgressPolicy.FixedName, Status: &berthv1.ResourceStatus{Details: details}})
	})
	for name, c := range map[string]struct {
		address, protocol, check string
		operator, allowed, want  bool
	}{
		"ordinary":         {check: "http", want: true},
		"loopback":         {address: "127.0.0.1"},
		"IPv6 loopback":    {address: "::1"},
		"allowed loopback": {address: "127.0.0.1", allowed: true, want: true},
		"an operator's":    {address: "127.0.0.1", operator: true, want: true},
		"UDP over HTTP":    {protocol: "udp", check: "http"},
		"UDP by a script":  {protocol: "udp", check: "script", want: true},
	} {
		view := viewOf(func(*state.Tx) {})
		if c.allowed {
			view = allowing
		}
		job := &berthv1.Job{ByTenant: !c.operator, Groups: []*berthv1.Group{{
			Network:  &berthv1.Network{Mode: "bridge", Ports: []*berthv1.Port{{Name: "p", Static: 8000, HostAddress: c.address, Protocol: c.protocol}}},
			Services: []*berthv1.Service{{Port: "p", Checks: []*berthv1.Check{{Name: c.check}}}},
		}}}
		if err := checkPorts(view, job); (err == nil) != c.want {
			t.Errorf("%s: %v", name, err)
		}
		g := job.GetGroups()[0]
		g.Network.Mode, g.Tasks = berthv1.NetworkHost, []*berthv1.Task{{Driver: "qemu"}}
		if err := checkPorts(view, job); (err == nil) != c.want {
			t.Errorf("%s, for a VM behind NAT: %v", name, err)
		}
		g.Tasks[0].Driver = "exec"
		if err := checkPorts(view, job); err != nil {
			t.Errorf("%s, in the host's network: %v", name, err)
		}
	}
}
