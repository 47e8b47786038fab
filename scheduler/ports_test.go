package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

func portNode(used ...*berthv1.HostPort) *berthv1.Node {
	return &berthv1.Node{
		Id: "n1", Name: "n1", Status: berthv1.Node_ready, Address: "10.0.0.1", HostAddresses: []string{"10.0.0.2"},
		MinPort: 60, MaxPort: 70, HostPorts: used, Attributes: map[string]string{"network.bridge": berthv1.NetworkReady},
		Drivers:  []*berthv1.DriverInfo{{Name: "exec", Healthy: true}},
		Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0", "1", "2", "3"}, MemoryMib: 1 << 20}}},
	}
}

func portGroup(mode string, ports ...*berthv1.Port) *berthv1.Group {
	return &berthv1.Group{Name: "g", Network: &berthv1.Network{Mode: mode, Ports: ports}, Tasks: []*berthv1.Task{{Name: "t", Driver: "exec"}}}
}

func TestPortPlacement(t *testing.T) {
	f := NewFleet()
	if _, err := f.UpsertNode(portNode(&berthv1.HostPort{Port: 22, Protocol: "tcp"}, &berthv1.HostPort{Port: 61, Protocol: "tcp", Address: "127.0.0.1"})); err != nil {
		t.Fatal(err)
	}
	type ports = []*berthv1.Port
	for i, step := range []struct {
		mode  string
		ports ports
		want  string
	}{
		{"bridge", ports{{Static: 22}}, "port 22 is in use by a program on the host"},
		{"bridge", ports{{Static: 22, Protocol: "udp"}}, "[22/udp]"},
		{"host", ports{{Static: 22, Protocol: "tcp"}}, "[22/tcp]"}, // not mapped
		{"bridge", ports{{Count: 2}, {}, {Static: 64}}, "[62-63 65 64]"},
		{"host", ports{{}, {Protocol: "udp"}, {}}, "[60 61/udp 66]"},
		{"bridge", ports{{Count: 5}}, "too few free ports"},
		{"bridge", ports{{Static: 80, Count: 10, HostAddress: "::ffff:10.0.0.2"}}, "[10.0.0.2:80-89]"},
		{"bridge", ports{{Static: 89, HostAddress: "127.0.0.1"}, {Static: 89, HostAddress: "::"}}, "[127.0.0.1:89 [::]:89]"},
		{"bridge", ports{{Static: 85}}, "port 85 is in use"},
		{"bridge", ports{{Static: 79, Count: 2, HostAddress: "0.0.0.0"}}, "port 0.0.0.0:79-80 is in use"},
		{"bridge", ports{{Static: 91, HostAddress: "node"}}, "[10.0.0.1:91]"},
		{"bridge", ports{{Static: 91, HostAddress: "127.0.0.1"}}, "is in use"},
		{"bridge", ports{{Static: 90, HostAddress: "10.0.0.3"}}, "node does not have the address 10.0.0.3"},
	} {
		job := &berthv1.Job{Namespace: "default", Name: fmt.Sprint("j", i), Groups: []*berthv1.Group{portGroup(step.mode, step.ports...)}}
		asks := []*Ask{askOf(t, job, options{})}
		var res Result
		PlaceInto(&res, f, asks)
		var got string
		if len(res.Placed) == 0 {
			_, unplaced := Place(f, asks)
			got = fmt.Sprint(unplaced[0].Explanation)
		} else {
			var granted []berthv1.PortRange
			for _, p := range res.Assignment(0).GetPorts() {
				granted = append(granted, p.Published())
			}
			got = fmt.Sprint(granted)
		}
		if !strings.Contains(got, step.want) {
			t.Errorf("%v: got %s, want %s", step.ports, got, step.want)
		}
	}
}

// sockets lists what a range occupies on a host with two addresses of each IP version.
func sockets(r berthv1.PortRange) (all []string) {
	addresses := map[string][]string{"": {"10.0.0.1", "10.0.0.2", "fd::1", "fd::2"}, "0.0.0.0": {"10.0.0.1", "10.0.0.2"}, "::": {"fd::1", "fd::2"}}[r.Address]
	if addresses == nil {
		addresses = []string{r.Address}
	}
	for port := r.First; port <= r.Last; port++ {
		for _, protocol := range r.Protocols() {
			for _, address := range addresses {
				all = append(all, fmt.Sprint(address, " ", port, " ", protocol))
			}
		}
	}
	return all
}

// A port is granted exactly if none of its sockets is taken, and a dynamic port is the lowest one.
func TestPortsAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		onHost := &berthv1.HostPort{Port: 63, Protocol: "tcp", Address: "10.0.0.1"}
		m, err := MachineOf(portNode(onHost))
		if err != nil {
			t.Fatal(err)
		}
		u, held, grants := topology.NewUsage(m), []berthv1.PortRange{onHost.Range()}, []topology.Grant{{}}
		for range 20 {
			if i := rapid.IntRange(0, 2*len(held)).Draw(t, "release"); i > 0 && i < len(held) {
				u.Remove(&grants[i])
				held, grants = slices.Delete(held, i, i+1), slices.Delete(grants, i, i+1)
			}
			p := &berthv1.Port{
				Static: rapid.SampledFrom([]uint32{0, 0, 58, 61, 63, 64, 70}).Draw(t, "static"), Count: rapid.Uint32Range(0, 4).Draw(t, "count"),
				Protocol:    rapid.SampledFrom([]string{"", "tcp", "udp"}).Draw(t, "protocol"),
				HostAddress: rapid.SampledFrom([]string{"", "", "0.0.0.0", "::", "10.0.0.1", "10.0.0.2", "fd::1"}).Draw(t, "address"),
			}
			want := lowestFree(t, p, held)
			req, err := fit.Compile("default", portGroup("bridge", p), 0)
			if err != nil {
				t.Fatal(err)
			}
			c, ok := new(fit.Fitter).Fit(u, req)
			if ok != (want.First != 0) || ok && c.Grant.AllPorts()[0] != topology.PortRange(want) {
				t.Fatalf("%v next to %v: got %v, want %v", p, held, c, want)
			}
			if ok {
				held, grants = append(held, want), append(grants, c.Grant)
			}
		}
	})
}

func lowestFree(t *rapid.T, p *berthv1.Port, held []berthv1.PortRange) berthv1.PortRange {
	first, last := p.GetStatic(), p.GetStatic()
	if first == 0 {
		first, last = 60, 71-max(p.GetCount(), 1)
	}
	for port := first; port <= last; port++ {
		r := (&berthv1.PortGrant{Port: port, Count: p.GetCount(), Protocol: p.GetProtocol(), HostAddress: p.GetHostAddress()}).Range()
		if !slices.ContainsFunc(held, func(o berthv1.PortRange) bool {
			shared := slices.ContainsFunc(sockets(o), func(s string) bool { return slices.Contains(sockets(r), s) })
			if shared != r.Conflicts(o) {
				t.Fatalf("%v and %v share a socket: %v", r, o, shared)
			}
			return shared
		}) {
			return r
		}
	}
	return berthv1.PortRange{}
}
