package dispatch

import (
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRoutedServicesFollowTheWelcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		route := func(service string) {
			spec := &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{
				{Name: "http", Port: 80, Routes: []*berthv1.Route{{Service: service}}},
				{Name: "dns", Port: 53, Protocol: "udp", Routes: []*berthv1.Route{{Service: "names"}}},
			}}
			w.propose(func(e *berthv1.LogEntry) {
				e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: &berthv1.ResourceChanged{
					Ref:    traffickind.LoadBalancer.Ref("default", "www"),
					Change: &berthv1.ResourceChanged_Set{Set: &berthv1.ResourceSpecSet{Spec: resource.Encode(spec)}},
				}}
			})
			synctest.Wait()
		}
		expect := func(list *berthv1.RoutedServices, service string) {
			t.Helper()
			if !list.Has("default", service) || len(list.GetHashes()) != 1 {
				t.Fatalf("got %v, want only %s", list, service)
			}
		}
		route("web")
		c := w.dial("s1", testNode("n1"))
		if m := c.recv(); m.GetWelcome() == nil {
			t.Fatalf("the first message is %v", m)
		}
		expect(c.recv().GetRouted(), "web")
		c.assignments()
		// A node without allocations gets only the list that is current at its first.
		route("skipped")
		route("shop")
		w.place("n1", 1)
		expect(c.recv().GetRouted(), "shop")
		c.assignments()
		route("api")
		expect(c.recv().GetRouted(), "api")
	})
}
