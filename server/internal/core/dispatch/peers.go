package dispatch

import (
	"slices"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

// peerTopics returns the state that imported services and the peers' bundles in SVIDs depend on. A cluster
// without peers watches none of it.
func peerTopics(store *state.Store, topics []*berthv1.Topic) []state.Topic {
	concernsPeers := func(t *berthv1.Topic) bool {
		_, _, imported := t.GetService().Import()
		return imported || t.GetSvid() != nil
	}
	if slices.ContainsFunc(topics, concernsPeers) {
		view := store.View()
		for range view.Resources(traffickind.Peering.Name, "") {
			return peerroutes.Topics(view)
		}
	}
	return nil
}
