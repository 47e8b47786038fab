package dispatch

import (
	"slices"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// isMeshed reports whether an instance accepts mutual TLS.
func isMeshed(view *state.View, i *berthv1.ServiceInstance) bool {
	job := view.JobVersion(i.GetNamespace(), i.GetJob(), i.GetJobVersion())
	return slices.Contains(job.MeshServices(job.GroupNamed(i.GetGroup())), i.GetService())
}

func policyRef(s *berthv1.ServiceName) *berthv1.ResourceRef {
	return traffickind.ServicePolicy.Ref(s.GetNamespace(), s.GetService())
}

func routeRef(s *berthv1.ServiceName) *berthv1.ResourceRef {
	return traffickind.ServiceRoute.Ref(s.GetNamespace(), s.GetService())
}

// addSVID adds the SVID that data's topic names.
func (f *follower) addSVID(view *state.View, data *berthv1.Known) (err error) {
	if authority, topic := f.s.server.cfg.SPIFFE, data.GetTopic(); authority != nil {
		f.svids[topic.Key()], err = authority.ForTask(view, f.s.nodeID, topic.GetSvid(), f.svids[topic.Key()])
		data.Svid = f.svids[topic.Key()].SVID
	}
	return err
}
