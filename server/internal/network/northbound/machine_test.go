package northbound

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/ovntest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMachine(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(100))
	f.set("a", "rack", &berthv1.TenantNetwork{Subnets: []string{"10.1.0.0/24", "fd00:1::/64"}, Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: 200}})
	f.set("a", "shop", overlay("", "10.2.0.0/24", "fd00:2::/64"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"rack", "shop"}, Gateway: "public"})
	f.set("a", "db", allowing([]string{"80/tcp"}, "group:web", "203.0.113.0/24"))
	f.set("a", "web", allowing([]string{"80/tcp"}, "group:db", "203.0.113.0/24"))
	f.set("a", "db", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Target: "db.g[0]"})
	f.set("a", "web", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.51", Target: "web.g[0]"})
	f.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "m1", Name: "m1", Status: berthv1.Node_ready, Attributes: map[string]string{berthv1.MachineAttribute: "m1"}})
	})
	db := f.run("a", "db", "m1", on("rack", "db"), "10.1.0.3/24", "fd00:1::3/64")
	web, other := f.run("a", "web", "n1", on("shop", "web"), "10.2.0.3/24", "fd00:2::3/64"), f.run("a", "other", "n2", on("shop"), "10.2.0.4/24")
	local := f.run("a", "local", "n2", on("rack", "web"), "10.1.0.4/24")
	out := f.outside(100, "outside", "203.0.113.1/24")
	f.outside(10, "provisioning", "10.1.0.200/24")

	machine, database, port := f.ovn.Machine(10, "10.1.0.3/24")
	f.check(machine.IP("address add fd00:1::3/64 dev eth0 nodad", "route add default via 10.1.0.1", "route add default via fd00:1::1"))
	f.serve(machine, "db")
	move := func(vlan string) {
		hook := exec.CommandContext(t.Context(), "../../../../examples/networks/ovs-switch-hook.sh")
		hook.Env = append(os.Environ(), "BERTH_SWITCH="+database, "BERTH_SWITCH_PORT="+port, "BERTH_VLAN="+vlan)
		if output, err := hook.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}
	provisioning := []probe{
		{from: machine, to: "10.1.0.200", port: "80/tcp", want: "provisioning"},
		{from: machine, to: "10.2.0.3", port: "80/tcp"},
		{from: out, to: "203.0.113.50", port: "80/tcp"},
	}
	f.expect(provisioning...)
	move("200")
	f.expect(
		probe{from: machine, to: "10.1.0.200", port: "80/tcp"},
		probe{from: machine, to: "10.2.0.3", port: "80/tcp", want: "web 10.1.0.3.", comment: "member of group db"},
		probe{from: machine, to: "fd00:2::3", port: "80/tcp", want: "web fd00:1::3."},
		probe{from: machine, to: "10.2.0.3", port: "81/tcp"},
		probe{from: machine, to: "10.2.0.4", port: "80/tcp"},
		probe{from: machine, to: "10.1.0.4", port: "80/tcp", want: "local 10.1.0.3."},
		probe{from: machine, to: "10.1.0.4", port: "81/tcp"},
		probe{from: machine, to: "203.0.113.51", port: "80/tcp", want: "web 203.0.113.50.", comment: "floating IP"},
		probe{from: machine, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.50."},
		probe{from: out, to: "203.0.113.50", port: "80/tcp", want: "db 203.0.113.1."},
		probe{from: out, to: "203.0.113.50", port: "81/tcp"},
		probe{from: out, to: "203.0.113.50", port: "82/udp", comment: "no rule allows it"},
		probe{from: machine, to: "203.0.113.1", port: "82/udp", want: "outside", comment: "the reply passes"},
		probe{from: web.netns, to: "10.1.0.3", port: "80/tcp", want: "db 10.2.0.3."},
		probe{from: web.netns, to: "fd00:1::3", port: "80/tcp", want: "db fd00:2::3."},
		probe{from: web.netns, to: "10.1.0.3", port: "81/tcp"},
		probe{from: web.netns, to: "fd00:1::3", port: "81/tcp"},
		probe{from: other.netns, to: "10.1.0.3", port: "80/tcp"},
		probe{from: local.netns, to: "10.1.0.3", port: "81/tcp", want: "db", comment: "the VLAN is not filtered"},
	)
	for _, c := range []struct {
		from, port, want string
		allowed          bool
	}{
		{"web.g[0]", "80/tcp", `security group "db", rule 1`, true}, {"web.g[0]", "81/tcp", "no ingress rule", false},
		{"web.g[0]", "82/udp", "only to TCP and ping", true}, {"local.g[0]", "81/tcp", "only at Berth's router", true},
	} {
		if allowed, text := f.trace("a", c.from, db.instance(), c.port); allowed != c.allowed || !strings.Contains(text, c.want) {
			t.Errorf("trace from %s to %s:\n%s", c.from, c.port, text)
		}
	}

	t.Log("egress rules apply live, and replies still pass")
	restricted := allowing([]string{"81/tcp", "82/udp"})
	restricted.Egress = []*berthv1.SecurityRule{{Ports: []string{"81/tcp"}}}
	f.set("a", "db", restricted)
	f.expect(
		probe{from: machine, to: "203.0.113.1", port: "80/tcp"},
		probe{from: machine, to: "203.0.113.1", port: "81/tcp", want: "outside"},
		probe{from: out, to: "203.0.113.50", port: "80/tcp"},
		probe{from: out, to: "203.0.113.50", port: "81/tcp", want: "db"},
		probe{from: out, to: "203.0.113.50", port: "82/udp", want: "db"},
	)

	t.Log("without groups or a gateway, the machine accepts no routed connection and may open any")
	f.attach(db, on("rack"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"rack", "shop"}})
	f.set("a", "web", allowing([]string{"80/tcp"}, "network:rack"))
	f.expect(probe{from: web.netns, to: "10.1.0.3", port: "81/tcp"}, probe{from: machine, to: "10.2.0.3", port: "80/tcp", want: "web"})

	t.Log("a router that is newer than the machine filters too")
	f.delete(kindRouter, "a", "r")
	f.set("a", "next", &berthv1.Router{Networks: []string{"rack", "shop"}})
	f.expect(probe{from: web.netns, to: "10.1.0.3", port: "81/tcp"}, probe{from: machine, to: "10.2.0.3", port: "80/tcp", want: "web"})
	move("10")
	f.expect(provisioning...)
}
