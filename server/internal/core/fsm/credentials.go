package fsm

import (
	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// confirmCredentials enables credentials that a restore has disabled. It skips those that are gone.
func (a *applier) confirmCredentials(cmd *berthv1.UnconfirmedCredentials) {
	for _, c := range cmd.GetCredentials() {
		switch id := c.GetId(); {
		case c.GetKind() == "node" && a.NodeCertificate(id).GetUnconfirmed():
			a.PutNodeCertificate(cloneWith(a.NodeCertificate(id), func(c *berthv1.NodeCertificate) { c.Unconfirmed = false }))
		case c.GetKind() == "peering":
			a.confirmPeering(a.Resource(traffickind.Peering.Ref("", id)))
		case c.GetKind() == "token" && a.Token(id).GetUnconfirmed():
			a.PutToken(cloneWith(a.Token(id), func(t *berthv1.Token) { t.Unconfirmed, t.ModifyRevision = false, a.Revision() }))
		case c.GetKind() == "user" && a.User(id).GetUnconfirmed():
			a.PutUser(cloneWith(a.UserRecord(id), func(r *berthv1.UserRecord) { r.User.Unconfirmed, r.User.ModifyRevision = false, a.Revision() }))
		}
	}
}

// confirmPeering lets a peering connect again. r may be nil.
func (a *applier) confirmPeering(r *berthv1.Resource) {
	s := traffickind.PeeringStatus(r)
	if s.GetState() != traffickind.PeeringUnconfirmed {
		return
	}
	s.State = "disconnected"
	a.PutResource(cloneWith(r, func(r *berthv1.Resource) {
		r.Status.Details, r.Status.Reason, r.ModifyRevision = resource.Encode(s), "the peer has not connected", a.Revision()
	}))
}
