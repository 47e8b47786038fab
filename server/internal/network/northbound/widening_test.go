package northbound

import (
	"fmt"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Like a guest, a workload of the fixture is never reconfigured.
func TestWidenedSubnets(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(0))
	out := f.outside(0, "outside", "203.0.113.1/24")
	var all []*workload
	var streams []func()
	for i, step := range [][4]string{
		{"10.1.2.0/24", "fd00:0:0:2::/64", "10.1.2.9/24", "fd00:0:0:2::9/64"},
		{"10.1.2.0/23", "fd00:0:0:2::/63", "10.1.3.9/23", "fd00:0:0:3::9/63"},
		{"10.1.0.0/22", "fd00::/62", "10.1.0.9/22", "fd00::9/62"}, // the router's address changes
	} {
		f.set("a", "shop", overlay("public", step[:2]...))
		all = append(all, f.run("a", fmt.Sprint("w", i), fmt.Sprint("n", 1+i%2), on("shop"), step[2:]...))
		var probes []probe
		for _, from := range all {
			probes = append(probes, probe{from: from.netns, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."})
			for _, to := range all {
				for k, a := range to.grant.IPs() {
					probes = append(probes, probe{from: from.netns, to: a.String(), port: "80/tcp", want: fmt.Sprint(to.name, " ", from.grant.IPs()[k], ".")})
				}
			}
		}
		f.expect(probes...)
		streams = append(streams, f.openStream(all[i].netns, out, "203.0.113.1"), f.openStream(all[i].netns, all[0].netns, "10.1.2.9"))
		for _, alive := range streams {
			alive()
		}
	}
	f.wantDetail(kindNetwork, "a", "shop", "former_subnets:[10.1.2.0/23 10.1.2.0/24 ")
	f.wantPath("w0.g[0]", "10.1.2.2", "53/udp", true, "DNS server")

	t.Log("the former router address is free after the last older instance")
	f.stop(all[0])
	f.stop(all[1])
	f.eventually(func() string {
		return fmt.Sprint(detailsOf(f.get(kindNetwork, "a", "shop"), &berthv1.TenantNetworkStatus{}).GetFormerSubnets())
	}, "[]")
	f.run("a", "heir", "n2", on("shop"), "10.1.2.1/22")
	f.expect(probe{from: all[2].netns, to: "10.1.2.1", port: "80/tcp", want: "heir"})
}
