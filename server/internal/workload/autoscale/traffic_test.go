package autoscale

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func byConcurrency() *berthv1.Scaling {
	return &berthv1.Scaling{Max: 50, Targets: []*berthv1.ScalingTarget{{Metric: "concurrency", PerInstance: 4}}}
}

// repeat sends the same report every second from an allocation on n0.
func (w *world) repeat(d time.Duration, alloc int, t *berthv1.ServiceTraffic) {
	t.ReplicaId, t.Namespace, t.Service, t.Period = allocID(alloc), "default", "web", durationpb.New(time.Second)
	for range d / time.Second {
		time.Sleep(time.Second)
		w.cfg.Telemetry.Record(w.cfg.Store.View(), time.Now(), &berthv1.UsageReport{NodeId: "n0", Traffic: []*berthv1.ServiceTraffic{t}})
	}
}

func TestConcurrency(t *testing.T) {
	for name, c := range map[string]struct {
		traffic *berthv1.ServiceTraffic
		want    uint32
	}{
		"streams without new requests": {&berthv1.ServiceTraffic{Active: 12}, 3},
		"many short requests":          {&berthv1.ServiceTraffic{Requests: 900, Active: 3}, 1},
		"a third is refused":           {&berthv1.ServiceTraffic{Requests: 3, Refused: 1, Active: 8}, 3},
		"clients retry in a loop":      {&berthv1.ServiceTraffic{Requests: 5000, Refused: 5000, Active: 8}, 4},
		"broken instances":             {&berthv1.ServiceTraffic{Requests: 5000, Refused: 5000}, 1},
		"another group has most streams": {&berthv1.ServiceTraffic{Active: 32, Instances: []*berthv1.InstanceTraffic{
			{AllocId: allocID(10), Active: 8}, {AllocId: allocID(11), Active: 24},
		}}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, byConcurrency())
				w.update(func(tx *state.Tx) {
					tx.PutAlloc(&berthv1.Alloc{Id: allocID(10), Namespace: "default", Job: "web", Group: "g"})
					tx.PutAlloc(&berthv1.Alloc{Id: allocID(11), Namespace: "default", Job: "other", Group: "g"})
				})
				c.traffic.LoadBalancer = "www"
				w.repeat(time.Minute, 0, c.traffic)
				w.want(c.want, 0, "")
			})
		})
	}
}

func TestMeshOnlyService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const friend, stranger = 20, 21
		w := newWorld(t, byConcurrency())
		job := proto.CloneOf(w.job())
		job.Groups[0].Mesh, job.Groups[0].Services[0].Port = &berthv1.Mesh{}, "http"
		w.update(func(tx *state.Tx) {
			tx.PutJob(job)
			tx.DeleteResource(tx.Resource(traffickind.LoadBalancer.Ref("default", "www")))
			tx.PutResource(&berthv1.Resource{Kind: traffickind.ServicePolicy.Name, Namespace: "default", Name: "web",
				Spec: resource.Encode(&berthv1.ServicePolicy{Rules: []*berthv1.ServiceRule{{Namespace: "friend"}}})})
			for id, namespace := range map[int]string{friend: "friend", stranger: "stranger"} {
				tx.PutJob(&berthv1.Job{Namespace: namespace, Name: "caller", Version: 1, Groups: []*berthv1.Group{{
					Name: "g", Mesh: &berthv1.Mesh{Upstreams: []*berthv1.MeshUpstream{{Namespace: "default", Service: "web"}}},
				}}})
				tx.PutAlloc(&berthv1.Alloc{Id: allocID(id), Namespace: namespace, Job: "caller", JobVersion: 1, Group: "g", NodeId: "n0", Status: berthv1.Alloc_running})
			}
		})
		w.repeat(6*time.Minute, stranger, &berthv1.ServiceTraffic{Requests: 100, Active: 100})
		w.want(0, 1, "idle")
		w.repeat(time.Second, friend, &berthv1.ServiceTraffic{Requests: 1, Active: 1, Held: 1})
		w.want(1, 0, "")
		w.repeat(time.Minute, friend, &berthv1.ServiceTraffic{Active: 12})
		w.want(3, 0, "fits")
		time.Sleep(8 * time.Minute)
		w.want(3, 0, "a sidecar that called service web does not report")
		w.repeat(6*time.Minute, friend, &berthv1.ServiceTraffic{Active: 2})
		w.want(1, 0, "")

		w.update(func(tx *state.Tx) { // without a policy no other namespace counts, and an exported service stays up
			tx.DeleteResource(tx.Resource(traffickind.ServicePolicy.Ref("default", "web")))
			tx.PutResource(&berthv1.Resource{Kind: traffickind.ExportedService.Name, Namespace: "default", Name: "web"})
		})
		w.repeat(20*time.Minute, stranger, &berthv1.ServiceTraffic{Requests: 100, Active: 100})
		w.want(1, 0, "keeps 1 instance")
	})
}

func TestDemandThroughTheMeshWithoutScaling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const caller = 20
		w := newWorld(t, byConcurrency())
		job := proto.CloneOf(w.job())
		g := job.Groups[0]
		g.Scaling, g.Mesh, g.Services[0].Port = nil, &berthv1.Mesh{}, "http"
		w.update(func(tx *state.Tx) {
			tx.PutJob(job)
			tx.DeleteResource(tx.Resource(traffickind.LoadBalancer.Ref("default", "www")))
			tx.PutJob(&berthv1.Job{Namespace: "default", Name: "caller", Version: 1, Groups: []*berthv1.Group{{
				Name: "g", Mesh: &berthv1.Mesh{Upstreams: []*berthv1.MeshUpstream{{Namespace: "default", Service: "web"}}},
			}}})
			tx.PutAlloc(&berthv1.Alloc{Id: allocID(caller), Namespace: "default", Job: "caller", JobVersion: 1, Group: "g", NodeId: "n0", Status: berthv1.Alloc_running})
		})
		if d := w.Demand(w.cfg.Store.View(), job, g, time.Now()); d != (Demand{Routed: true}) {
			t.Errorf("without calls: %+v", d)
		}
		w.repeat(time.Minute, caller, &berthv1.ServiceTraffic{Requests: 10, Active: 500})
		if d := w.Demand(w.cfg.Store.View(), job, g, time.Now()); !d.Routed || d.Unknown || !d.Last.Equal(time.Now()) || d.Rate != 10 {
			t.Errorf("with calls: %+v", d)
		}
	})
}
