package mesh

import (
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestDescribe(t *testing.T) {
	group := func(mesh *berthv1.Mesh, protocol string) *berthv1.Group {
		return &berthv1.Group{Name: "g", Mesh: mesh, Services: []*berthv1.Service{{Name: "api", Port: "p", Protocol: protocol}}}
	}
	for _, c := range []struct {
		group               *berthv1.Group
		mode, state, reason string
	}{
		{&berthv1.Group{Name: "g"}, "strict", "no service", ""},
		{group(&berthv1.Mesh{}, ""), "strict", "enforced", ""},
		{group(&berthv1.Mesh{}, "tcp"), "strict", "enforced", "match nothing"},
		{group(nil, ""), "permissive", "permissive", ""},
		{group(nil, ""), "strict", "not enforced", "j.g provides the service outside the mesh"},
		{group(&berthv1.Mesh{OpenPorts: []string{"p"}}, ""), "strict", "not enforced", "outside the mesh"},
	} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.PutJob(&berthv1.Job{Namespace: "a", Name: "j", Groups: []*berthv1.Group{c.group}})
		})
		policy := &berthv1.ServicePolicy{Mode: c.mode, Rules: []*berthv1.ServiceRule{{Job: "web", Methods: []string{"GET"}}}}
		details, reason := describe(store.View(), &berthv1.Resource{Namespace: "a", Name: "api"}, policy)
		if details.GetState() != c.state || (reason == "") != (c.reason == "") || !strings.Contains(reason, c.reason) {
			t.Errorf("%v: got %v, %q", c, details, reason)
		}
	}
}
