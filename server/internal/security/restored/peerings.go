package restored

import (
	"bytes"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// activePeerings returns the peerings that have a peer's key or a token.
func activePeerings(view *state.View) (active []*berthv1.Resource) {
	for r := range view.Resources(traffickind.Peering.Name, "") {
		if s := traffickind.PeeringStatus(r); r.GetDeleteTime() == nil && len(s.GetPeerKey())+len(s.GetTokenHash()) > 0 {
			active = append(active, r)
		}
	}
	return active
}

// narrowPeerings ends the peerings of a snapshot whose key or token the running cluster no longer accepts.
func narrowPeerings(tx *state.Tx, old, live *state.View) {
	for _, r := range activePeerings(old) {
		current := live.Resource(r.Ref())
		was, is := traffickind.PeeringStatus(r), traffickind.PeeringStatus(current)
		switch {
		case current.GetDeleteTime() != nil, !bytes.Equal(was.GetPeerKey(), is.GetPeerKey()), !bytes.Equal(was.GetTokenHash(), is.GetTokenHash()):
			putPeering(tx, r, &berthv1.PeeringStatus{State: traffickind.PeeringEnded},
				"the restored snapshot's key or token was no longer valid; create a token with berth peer token "+r.GetName())
		case is.GetState() == traffickind.PeeringUnconfirmed:
			disablePeering(tx, r)
		}
	}
}

func disablePeering(tx *state.Tx, r *berthv1.Resource) {
	s := traffickind.PeeringStatus(r)
	s.State = traffickind.PeeringUnconfirmed
	putPeering(tx, r, s, "it may have ended after the restored snapshot; enable it with berth operator snapshot confirm peering/"+r.GetName())
}

func putPeering(tx *state.Tx, r *berthv1.Resource, s *berthv1.PeeringStatus, reason string) {
	tx.PutResource(edited(r, func(r *berthv1.Resource) {
		r.Status = &berthv1.ResourceStatus{ObservedGeneration: r.GetGeneration(), Reason: reason, Details: resource.Encode(s)}
	}))
}
