package relay

import (
	"net/netip"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func drawServers(t *rapid.T) (servers []*server, total int) {
	for i, weight := range rapid.SliceOfN(rapid.IntRange(1, 16), 2, 8).Draw(t, "weights") {
		s := &server{weight: weight}
		s.Address = netip.AddrPortFrom(netip.IPv6Loopback(), uint16(1+i))
		servers, total = append(servers, s), total+weight
	}
	return servers, total
}

func TestFlowsFollowWeights(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		servers, total := drawServers(t)
		balance := rapid.SampledFrom([]string{"round-robin", "least-connections"}).Draw(t, "balance")
		for range total {
			choose(servers, balance, netip.Addr{}, time.Now()).flows++
		}
		for _, s := range servers {
			if s.flows != s.weight {
				t.Fatalf("a server of weight %d got %d of %d flows", s.weight, s.flows, total)
			}
		}
	})
}

func TestHashMovesOnlyTheClientsOfAnEjectedServer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		servers, _ := drawServers(t)
		client, now := netip.AddrFrom4(rapid.Make[[4]byte]().Draw(t, "client")), time.Now()
		before := choose(servers, "hash", client, now)
		servers[0].ejectedUntil = now.Add(ejectFor)
		if after := choose(servers, "hash", client, now); after == servers[0] || before != servers[0] && after != before {
			t.Fatalf("the client moved from %s to %s", before.Address, after.Address)
		}
		if choose(servers, "hash", client, now.Add(ejectFor)) != before || choose(servers[:1], "hash", client, now) == nil {
			t.Fatal("an ejection did not end, or excluded the last server")
		}
	})
}
