package ranks

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestMemberConnectsWhenItsGangGetsATunnel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entered []string
		h := Hook{Catalog: discovery.New(), Log: slog.New(slog.DiscardHandler), InNamespace: func(path string, _ func() error) error {
			entered = append(entered, path)
			return nil
		}}
		g := &berthv1.Group{Name: "g", Network: &berthv1.Network{Mode: berthv1.NetworkBridge}}
		task := &hook.Task{
			Alloc: hook.Alloc{
				ID: "a", StateDir: t.TempDir(), Assigned: &berthv1.Alloc{Attempt: 1}, Group: g,
				Job: &berthv1.Job{Type: berthv1.Job_service, Gang: true, Groups: []*berthv1.Group{g}},
			},
			Resolved: &drivers.Task{Network: drivers.Network{Namespace: "member"}},
			Go:       func(f func(context.Context)) { go f(t.Context()) },
		}
		task.Resolved.Dirs.Task = t.TempDir()
		send := func(tunnel string) {
			synctest.Wait()
			members := []*berthv1.GangMember{{Address: "192.0.2.1", Tunnel: tunnel}, {Address: "192.0.2.2", Tunnel: tunnel}}
			h.Catalog.Know(&berthv1.Known{Topic: berthv1.GangTopic(task.ID), Gang: &berthv1.GangRoster{Size: 2, Members: members}})
			synctest.Wait()
		}
		go func() {
			if _, err := h.Setup(t.Context(), task); err != nil {
				t.Error(err)
			}
		}()
		if send(""); len(entered) > 0 {
			t.Error("the member created a tunnel that the others lack")
		}
		if send("192.0.2.1:25000"); !slices.Equal(entered, []string{"member"}) {
			t.Errorf("the tunnel was connected in %q", entered)
		}
	})
}
