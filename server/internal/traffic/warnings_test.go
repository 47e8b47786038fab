package traffic

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestMeshWarnings(t *testing.T) {
	provider := &berthv1.Job{Namespace: "default", Name: "api", Groups: []*berthv1.Group{{
		Name: "g", Update: &berthv1.UpdateStrategy{Traffic: &berthv1.CanaryTraffic{}},
		Services: []*berthv1.Service{{Name: "web"}, {Name: "db", Protocol: "tcp"}, {Name: "rpc", Protocol: "http2"}},
	}}}
	for _, c := range []struct {
		namespace         string
		upstream          *berthv1.MeshUpstream
		protocol, traffic int
	}{
		{"default", &berthv1.MeshUpstream{Service: "web"}, 0, 0},
		{"default", &berthv1.MeshUpstream{Service: "db"}, 1, 0},
		{"default", &berthv1.MeshUpstream{Service: "db", Protocol: "tcp"}, 0, 0},
		{"default", &berthv1.MeshUpstream{Service: "rpc", Protocol: "http"}, 1, 0},
		{"default", &berthv1.MeshUpstream{Service: "rpc", Protocol: "http2"}, 0, 0},
		{"default", &berthv1.MeshUpstream{Service: "other"}, 0, 1},
		{"shop", &berthv1.MeshUpstream{Service: "db"}, 0, 1},
		{"shop", &berthv1.MeshUpstream{Service: "db", Namespace: "default"}, 0, 0},
	} {
		caller := &berthv1.Job{Namespace: c.namespace, Name: "caller", Groups: []*berthv1.Group{{Name: "g", Mesh: &berthv1.Mesh{Upstreams: []*berthv1.MeshUpstream{c.upstream}}}}}
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutJob(provider); tx.PutJob(caller) })
		if protocol, traffic := UpstreamWarnings(store.View(), caller), CanaryWarnings(store.View(), provider); len(protocol) != c.protocol || len(traffic) != c.traffic {
			t.Errorf("upstream %v in %s: the warnings are %q and %q", c.upstream, c.namespace, protocol, traffic)
		}
	}
}
