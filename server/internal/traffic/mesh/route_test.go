package mesh

import (
	"fmt"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAdmitRoute(t *testing.T) {
	long := "a" + strings.Repeat(" ", 1000) + "z"
	for _, c := range []struct {
		route *berthv1.Route
		want  string
	}{
		{&berthv1.Route{Path: "/a"}, "<nil>"},
		{&berthv1.Route{Path: "/a", PathType: "exact"}, "<nil>"},
		{&berthv1.Route{Headers: map[string]string{"A": long, "B": long, "C": long, "D": long}}, "<nil>"},
		{&berthv1.Route{Path: strings.Repeat(`\pL`, 100), PathType: "regex", Headers: map[string]string{"A": long, "B": long, "C": long}}, "conditions need"},
	} {
		r := &berthv1.Resource{Kind: traffickind.ServiceRoute.Name, Spec: resource.Encode(&berthv1.ServiceRoute{Routes: []*berthv1.Route{c.route}})}
		if err := AdmitRoute(nil, r, nil); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.80v: got %v, want %q", c.route, err, c.want)
		}
	}
}
