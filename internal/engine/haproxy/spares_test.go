package haproxy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestReloadsDieOut(t *testing.T) {
	r, l, random := &renderer{in: &Input{}}, &berthv1.Listener{Port: 80, Protocol: "http"}, rand.New(rand.NewPCG(4, 8))
	var reloads []int
	for n := range 200 {
		route := traffickind.DefaultRoute(fmt.Sprint("s", n))
		route.MaxInstanceRequests = uint32(max(0, random.IntN(7)-3))
		if i := random.IntN(8); len(l.Routes) == 8 {
			l.Routes = slices.Delete(l.Routes, i, i+1)
		}
		l.Routes = append(l.Routes, route)
		layout, _ := r.assignSlots(l)
		if layout.Generation > len(reloads) {
			reloads = append(reloads, n)
		}
		r.in.Layouts = Layouts{frontendName(l): layout}.Release(nil)
	}
	// Each of the four shapes appears once, and one may outgrow its slots.
	if t.Logf("reloads at changes %v", reloads); len(reloads) > 5 {
		t.Error("too many reloads")
	}
}
