package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/internal/testkit/netnstest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// guest sets up a confined VM on the bridge. A veth pair to a namespace stands for its tap.
func (h *host) guest(namespace, mac string) (_ netns.Namespace, tap string) {
	config, err := structpb.NewStruct(map[string]any{"nics": []any{map[string]any{"mode": "bridge"}}})
	h.check(err)
	t := h.confined(namespace, "")
	t.Spec, t.Resolved.ID = &berthv1.Task{Driver: "qemu", Config: config}, t.ID+"/vm"
	r, err := h.hook.Setup(h.Context(), t)
	h.check(err)
	tap = nodenet.TapName(t.Resolved.ID, "nic")
	h.sh(fmt.Sprintf(`ip netns add %[1]s; ip link add %[2]s master berth0 up type veth peer name eth0 address %[3]s netns %[1]s
		ip -n %[1]s address add %[4]s dev eth0; ip -n %[1]s link set eth0 up`, namespace, tap, mac, r.Network.Addresses[0]))
	return netns.Namespace("/run/netns/" + namespace), tap
}

func TestGuestKeepsItsMAC(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		const mac = "52:54:00:00:00:01"
		h.usePolicy()
		repair := func() {
			if repaired, err := h.hook.Repair(netnstest.Address); repaired != 0 || err != nil {
				h.Errorf("made %d repairs: %v", repaired, err)
			}
		}
		first, firstTap := h.guest("a", mac)
		h.serve(first, ":80")
		h.reachable("", "10.212.0.2:80")
		repair()

		second, secondTap := h.guest("b", mac)
		ctx, cancel := context.WithTimeout(h.Context(), 500*time.Millisecond)
		defer cancel()
		if c, err := second.Dial(ctx, "tcp", "10.212.0.1:80"); err == nil { // it sends an ARP request
			c.Close()
		}
		repair()
		h.want(h.sh("bridge fdb show br berth0 | awk '$1 == \""+mac+"\" {print $3}' | uniq"), firstTap)
		h.reachable("", "10.212.0.2:80")

		h.Log("the address is free once the first VM has stopped")
		h.sh("ip link delete " + firstTap)
		repair()
		h.serve(second, ":80")
		h.reachable("", "10.212.0.3:80")
		h.sh("ip link delete " + secondTap + "; ip netns delete a; ip netns delete b")
	})
}

func TestGuestReservesOnlyFreeMACs(t *testing.T) {
	var many []net.HardwareAddr
	for i := range byte(2 * maxGuestMACs) {
		many = append(many, net.HardwareAddr{2, 0, 0, 0, 0, i})
	}
	users := []bridgeUser{{VM: true, identity: identity{Port: "a"}}, {VM: true, identity: identity{Port: "b"}}, {identity: identity{Port: "c", MAC: many[0]}}}
	got := guestMACs{"b": many[1:2]}.update(users, guestMACs{"a": many, "b": nil, "c": many[:1]})
	if want := (guestMACs{"a": many[2 : 2+maxGuestMACs], "b": many[1:2]}); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestGuestLosesForbiddenNameServers(t *testing.T) {
	public, internal := netip.MustParseAddrPort("203.0.113.1:53"), netip.MustParseAddrPort("192.0.2.1:53")
	excepted := true
	l := &lease{endpoint: endpoint{Servers: []netip.AddrPort{internal, public}}, mayQuery: func(s netip.AddrPort) bool { return s == public || excepted }}
	for _, want := range [][]netip.AddrPort{{internal, public}, {public}, {internal, public}} {
		if got := l.allowedEndpoint().Servers; !slices.Equal(got, want) {
			t.Errorf("with the exception %t: got %v, want %v", excepted, got, want)
		}
		excepted = !excepted
	}
}
