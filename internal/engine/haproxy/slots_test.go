package haproxy

import (
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Without a reload, a slot that may have requests keeps its service. Rendering the same routes again changes nothing.
func TestSlotsInUseKeepTheirService(t *testing.T) {
	routes := rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) *berthv1.Route {
		r := traffickind.DefaultRoute(rapid.StringMatching("[a-d]").Draw(t, "service"))
		r.Path, r.RateLimit = rapid.StringMatching("/[a-f]").Draw(t, "path"), rapid.Uint32Max(2).Draw(t, "rate")
		return r
	}), 1, 5, (*berthv1.Route).GetPath)
	rapid.Check(t, func(t *rapid.T) {
		l, before := &berthv1.Listener{Port: 80, Protocol: "http"}, &Config{}
		render := func(layouts Layouts) *Config {
			config, err := Render(&Input{Spec: &berthv1.LoadBalancer{Listeners: []*berthv1.Listener{l}}, Binds: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:80")}, Layouts: layouts, Sidecar: true})
			if err != nil {
				t.Fatal(err)
			}
			return config
		}
		for range 6 {
			stats, inUse := map[Key]Stat{}, map[string]string{}
			for _, b := range before.Backends {
				if !b.retired || rapid.Bool().Draw(t, "busy") {
					stats[Key{b.Name, BackendRow}], inUse[b.Name] = Stat{Active: 1}, b.Route.GetService()
				}
			}
			l.Routes = routes.Draw(t, "routes")
			after := render(before.Layouts.Release(stats))
			for _, b := range after.Backends {
				if inUse[b.Name] == b.Route.GetService() {
					delete(inUse, b.Name)
				}
			}
			if after.ID == before.ID && len(inUse) > 0 {
				t.Fatalf("slots lost their services: %v", inUse)
			}
			if before = after; !render(after.Layouts).Equal(after) {
				t.Fatal("the layout is not stable")
			}
		}
	})
}
