package restored

import (
	"testing"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/traffic/peerroutes"
)

func TestPeeringsAreNotRevived(t *testing.T) {
	peer := func(tx *state.Tx, region, status, key string) {
		putPeering(tx, &berthv1.Resource{Kind: traffickind.Peering.Name, Name: region}, &berthv1.PeeringStatus{State: status, PeerKey: []byte(key)}, "")
	}
	before := func(tx *state.Tx) {
		tx.SetClusterID("cluster")
		for _, region := range []string{"deleted", "ended", "kept", "replaced"} {
			peer(tx, region, "connected", "old")
		}
	}
	after := func(tx *state.Tx) {
		tx.DeleteResource(tx.Resource(traffickind.Peering.Ref("", "deleted")))
		peer(tx, "ended", "ended", "")
		peer(tx, "replaced", "connected", "new")
	}
	for r := range restore(t, storeOf(before), storeOf(before, after)).Resources(traffickind.Peering.Name, "") {
		s := traffickind.PeeringStatus(r)
		if ended := s.GetState() == traffickind.PeeringEnded && len(s.GetPeerKey()) == 0; ended == (r.GetName() == "kept") {
			t.Errorf("peering %s has the status %v", r.GetName(), s)
		}
	}

	live := storeOf(before, after)
	v := restore(t, live, state.New())
	if _, routed := peerroutes.PeerOf(v.Resource(traffickind.Peering.Ref("", "kept"))); routed || names(Unconfirmed(v, now)) != " peering/kept peering/replaced" {
		t.Errorf("in a new cluster: routed = %v, unconfirmed:%s", routed, names(Unconfirmed(v, now)))
	}
	if got := names(Unconfirmed(restore(t, storeOf(before, after), live), now)); got != " peering/kept peering/replaced" {
		t.Errorf("after a second restore, unconfirmed:%s", got)
	}
}
