package prefetch

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func task(name, driver string, config map[string]any) *berthv1.Task {
	s, _ := structpb.NewStruct(config)
	return &berthv1.Task{Name: name, Driver: driver, Config: s, Env: map[string]string{"PASSWORD": "secret"}}
}

func TestGroupKeepsOnlyImages(t *testing.T) {
	g := Group(&berthv1.Group{Tasks: []*berthv1.Task{
		task("vm", "qemu", map[string]any{"image": "debian", "cloud_init": map[string]any{"user_data": "secret"}}),
		task("unchanged", "container", map[string]any{"image": "old"}),
		task("placeholder", "container", map[string]any{"image": "app:${node.arch}"}),
		task("never", "container", map[string]any{"image": "app", "pull_policy": "never"}),
		task("process", "exec", map[string]any{"command": "true"}),
	}}, "old")
	if len(g.Tasks) != 1 || g.Tasks[0].Env != nil || !slices.Equal(slices.Collect(maps.Keys(g.Tasks[0].Config.Fields)), []string{"image"}) {
		t.Errorf("got %v", g)
	}
}

func TestRolloutPrefetchesOnceAndIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := state.New()
		update := func(f func(*state.Tx)) { store.Update(store.Revision()+1, time.Now(), f); synctest.Wait() }
		for i, image := range []string{"app:1", "app:2"} {
			update(func(tx *state.Tx) {
				tx.PutJob(&berthv1.Job{Namespace: "default", Name: "web", Version: uint64(i + 1), Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{
					task("app", "container", map[string]any{"image": image}), task("logs", "container", map[string]any{"image": "logs:1"}),
				}}}})
			})
		}
		update(func(tx *state.Tx) {
			for i, node := range []string{"old", "old", "updated", "down"} {
				n := &berthv1.Node{Id: node, Name: node, Status: berthv1.Node_ready, Drivers: []*berthv1.DriverInfo{{Name: "container", Healthy: true}}}
				a := &berthv1.Alloc{Id: fmt.Sprintf("00000000-0000-4000-8000-%012d", i), Namespace: "default", Job: "web", Group: "g", JobVersion: 1, NodeId: node, Index: uint32(i)}
				switch node {
				case "updated":
					a.JobVersion = 2
				case "down":
					n.Status = berthv1.Node_down
				}
				tx.PutNode(n)
				tx.PutAlloc(a)
			}
		})
		events := make(chan string, 100)
		go Rollouts{Store: store, Log: slog.New(slog.DiscardHandler), Pull: func(ctx context.Context, _ *berthv1.Job, targets []Target) {
			for _, target := range targets {
				for _, g := range target.Groups {
					for _, task := range g.Tasks {
						events <- fmt.Sprint(target.Node.Name, Images(task))
					}
				}
			}
			<-ctx.Done()
			events <- "cancelled"
		}}.Run(t.Context())
		for _, step := range []struct {
			status berthv1.Deployment_Status
			want   []string
		}{{berthv1.Deployment_running, []string{"old[app:2]"}}, {berthv1.Deployment_paused, nil}, {berthv1.Deployment_failed, []string{"cancelled"}}} {
			update(func(tx *state.Tx) {
				tx.PutDeployment(&berthv1.Deployment{Id: "d", Namespace: "default", Job: "web", JobVersion: 2, Status: step.status})
			})
			var got []string
			for len(events) > 0 {
				got = append(got, <-events)
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("%s: got %q, want %q", step.status, got, step.want)
			}
		}
	})
}
