package sidecar

import (
	"github.com/berthd/berth/internal/engine/haproxy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// meshSources returns the source of the mesh's sidecar. It has no rollout: the task depends only on the
// group, and agents change HAProxy's configuration and program without restarting it.
func meshSources(*state.View) []Source {
	return []Source{{Name: berthv1.MeshSource, Renew: true, Tasks: func(_ *berthv1.Job, g *berthv1.Group) Set {
		if g.GetMesh() == nil {
			return nil
		}
		return NewSet(berthv1.MeshSource, []*berthv1.Task{haproxy.SidecarTask(g.GetMesh())}, nil)
	}}}
}
