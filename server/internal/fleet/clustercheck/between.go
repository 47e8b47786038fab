package clustercheck

import (
	"context"
	"slices"
	"sync"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// linkWorkers is the number of concurrent tests between hosts. It keeps them from saturating the uplinks.
	linkWorkers = 8
	// minRing is the least number of hosts among which a fault can be attributed.
	minRing = 3
)

// withPartners adds hosts that were not selected, but are suitable, until there are enough for a ring.
func (t *run) withPartners(hosts []*berthv1.Node, suitable func(*berthv1.Node) bool) []*berthv1.Node {
	hosts = slices.Clip(hosts)
	for _, samePool := range []bool{true, false} {
		for _, n := range t.peers {
			if len(hosts) > 0 && len(hosts) < minRing && suitable(n) && (poolOf(n) == poolOf(hosts[0])) == samePool {
				hosts = append(hosts, n)
			}
		}
	}
	return hosts
}

// between tests pairs of hosts, and returns the standings. A host takes part in one test at a time.
func (t *run) between(ctx context.Context, nodes []*berthv1.Node, test func(a, b int) *result) standings {
	hosts := len(nodes)
	busy := make([]sync.Mutex, hosts)
	measure := func(links []link) []link {
		var order []*link
		for first := range 2 { // neighbours in the ring would wait for each other
			for i := first; i < len(links); i += 2 {
				links[i].result, order = unknown("the test did not run"), append(order, &links[i])
			}
		}
		each(ctx, t, linkWorkers, order, func(l *link) {
			for _, host := range []int{min(l.a, l.b), max(l.a, l.b)} {
				busy[host].Lock()
				defer busy[host].Unlock()
			}
			l.result = test(l.a, l.b)
			for _, n := range []*berthv1.Node{nodes[l.a], nodes[l.b]} {
				if why := interrupted(t.Store.View(), n); why != nil && !l.ok() {
					l.result = unknown("%s: %s", n.GetName(), why.cause).then("%s", why.remedy)
				}
			}
		})
		return links
	}
	links := measure(ring(hosts))
	return standingsOf(hosts, append(links, measure(standingsOf(hosts, links).retries())...))
}
