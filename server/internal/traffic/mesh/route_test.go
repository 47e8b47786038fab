package mesh

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestAdmitRoute(t *testing.T) {
	long := "a" + strings.Repeat(" ", 1000) + "z"
	for _, c := range []struct {
		level uint32
		route *berthv1.Route
		want  string
	}{
		{3, &berthv1.Route{Path: "/a"}, "<nil>"},
		{3, &berthv1.Route{Path: "/a", PathType: "exact"}, "node n1 is too old"},
		{4, &berthv1.Route{Path: "/a", PathType: "exact"}, "<nil>"},
		{3, &berthv1.Route{Headers: map[string]string{"A": long, "B": long, "C": long, "D": long}}, "<nil>"},
		{4, &berthv1.Route{Path: strings.Repeat(`\pL`, 100), PathType: "regex", Headers: map[string]string{"A": long, "B": long, "C": long}}, "conditions need"},
	} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "n1", Name: "n1", FeatureLevel: c.level, Attributes: map[string]string{haproxy.Attribute: "true"}})
		})
		r := &berthv1.Resource{Kind: traffickind.ServiceRoute.Name, Spec: resource.Encode(&berthv1.ServiceRoute{Routes: []*berthv1.Route{c.route}})}
		if err := AdmitRoute(store.View(), r, nil); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("level %d, %.80v: got %v, want %q", c.level, c.route, err, c.want)
		}
	}
}
