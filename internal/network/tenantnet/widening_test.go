package tenantnet

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// After any widenings, the pool has exactly the addresses that are ordinary hosts to every instance.
func TestPoolAfterWidenings(t *testing.T) {
	network := &berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		special := map[int]bool{0: true, 1: true, 2: true, 255: true}
		address := func(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(host)}) }
		var ports []*berthv1.NetworkPort
		for range random.IntN(5) {
			host, bits := random.IntN(256), 24+random.IntN(6)
			size := 1 << (32 - bits)
			for _, offset := range []int{0, 1, 2, size - 1} {
				special[host/size*size+offset] = true
			}
			ports = append(ports, &berthv1.NetworkPort{Grant: &berthv1.AttachmentGrant{Addresses: []string{netip.PrefixFrom(address(host), bits).String()}}})
		}
		s := WithFormer(network, slices.Values(ports))[0]
		pool := s.Pool(network)
		for host := range 256 {
			a := address(host)
			if pooled := slices.ContainsFunc(pool, func(r Range) bool { return r.Contains(a) }); pooled == special[host] || s.Assignable(a) != pooled {
				t.Fatalf("seed %d: %s: in the pool: %t, assignable: %t, ports: %v", seed, a, pooled, s.Assignable(a), ports)
			}
		}
	}
}
