package api

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestDefaultQuota(t *testing.T) {
	c := newSecuredCluster(t)
	c.addNamespaces("lab", "ops")
	c.update(func(tx *state.Tx) { tx.SetFeatureLevel(berthv1.FeatureLevel()) })
	operator, developer := c.token("operator"), c.token("developer:lab")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		propose := func(_ context.Context, e *berthv1.LogEntry) (fsm.Result, error) { return c.apply(e) }
		projectpolicy.ShareController(controllers.Leader{Store: c.leader.store, Propose: propose, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	}()
	addNode := func(name, pool string) {
		c.write(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{Id: name, Name: name, Pool: pool, FeatureLevel: 3,
				Hardware: &berthv1.Hardware{
					DiskMib: 100, Cells: []*berthv1.Cell{{Cores: []string{"0", "1"}, MemoryMib: 1024}},
					Devices: []*berthv1.Device{{Id: "g", Kind: "gpu", Healthy: true}},
				},
			}}}
		})
	}
	submit := func(secret, namespace string) {
		c.rest(secret, "POST", "/v1/jobs", fmt.Sprintf(`{"job": {"name": "j", "namespace": %q, "groups": [{"name": "g",
			"tasks": [{"name": "t", "driver": "exec", "config": {"command": "true"}}]}]}}`, namespace)).contains(t, 200, "")
	}
	quota := func(cpu, memory, disk, allocs, gpus uint64) *berthv1.Quota {
		return &berthv1.Quota{CpuMilli: cpu, MemoryMib: memory, DiskMib: disk, Allocs: allocs, DevicesMilli: map[string]uint64{"gpu": gpus * 1000}}
	}
	amounts := func(namespace string) *berthv1.Quota {
		return (*berthv1.Quota)(nil).Completed(c.leader.store.View().Namespace(namespace).EffectiveQuota())
	}
	await := func(namespace string, want *berthv1.Quota) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			got := amounts(namespace)
			if proto.Equal(got, want) {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("the quota of %s is %v, want %v", namespace, got, want)
			}
		}
	}

	addNode("n1", "default")
	c.rest(operator, "PUT", "/v1/resources/default_limits/default", `{"spec": {"max_share_percent": 50}}`).contains(t, 200, "")
	submit(operator, "ops")
	c.rest(developer, "POST", "/v1/jobs/plan", `{"job": {"name": "j", "namespace": "lab", "groups": [{"name": "g",
		"tasks": [{"name": "t", "driver": "exec", "config": {"command": "true"}}]}]}}`).contains(t, 200, "gets a default quota (1 CPU threads, 512 MiB")
	submit(developer, "lab")
	if got := amounts("lab"); !proto.Equal(got, quota(1000, 512, 50, 500, 1)) {
		t.Errorf("the tenant's first job was registered under the quota %v", got)
	}
	c.rest(operator, "PUT", "/v1/resources/limits/lab", `{"spec": {"unsized_volumes": false}}`).contains(t, 200, "")
	c.rest(developer, "POST", "/v1/volumes", `{"name": "v", "namespace": "lab", "dry_run": true}`).contains(t, 403, "only volumes with a size")
	addNode("n2", "big")
	addNode("n3", "big")
	await("lab", quota(3000, 1536, 150, 1500, 2))
	await("ops", nil)

	c.rest(operator, "PUT", "/v1/namespaces/lab", `{"description": "changed"}`).contains(t, 200, "")
	c.rest(operator, "PUT", "/v1/resources/limits/ops", `{"spec": {"max_share_percent": 25, "node_pools": ["big"]}}`).contains(t, 200, "")
	await("ops", quota(1000, 512, 50, 500, 1))
	await("lab", quota(3000, 1536, 150, 1500, 2))

	c.write(func(e *berthv1.LogEntry) {
		spec := &berthv1.VolumeSpec{Pool: volumerules.LocalPool, SizeMib: 40}
		e.Fact = &berthv1.LogEntry_PoolVolumeChanged{PoolVolumeChanged: &berthv1.PoolVolumeChanged{
			Volume: volumerules.New("lab", "data", "id", spec, c.leader.store.View().Node("n1")),
		}}
	})
	await("lab", quota(3000, 1536, 110, 1500, 2))

	c.rest(operator, "PUT", "/v1/namespaces/ops", `{"quota": {"allocs": "7"}}`).contains(t, 200, "")
	await("ops", quota(1000, 512, 50, 7, 1)) // naming one amount lifts no other
	addNode("n4", "big")
	await("ops", quota(1500, 768, 75, 7, 1))
	c.rest(operator, "DELETE", "/v1/resources/default_limits/default", "").contains(t, 200, "")
	await("lab", nil)
}
