package fsm

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// confirmCredentials enables credentials that a restore has disabled. It skips those that are gone.
func (a *applier) confirmCredentials(cmd *berthv1.UnconfirmedCredentials) {
	for _, c := range cmd.GetCredentials() {
		switch id := c.GetId(); {
		case c.GetKind() == "node" && a.NodeCertificate(id).GetUnconfirmed():
			a.PutNodeCertificate(cloneWith(a.NodeCertificate(id), func(c *berthv1.NodeCertificate) { c.Unconfirmed = false }))
		case c.GetKind() == "token" && a.Token(id).GetUnconfirmed():
			a.PutToken(cloneWith(a.Token(id), func(t *berthv1.Token) { t.Unconfirmed, t.ModifyRevision = false, a.Revision() }))
		case c.GetKind() == "user" && a.User(id).GetUnconfirmed():
			a.PutUser(cloneWith(a.UserRecord(id), func(r *berthv1.UserRecord) { r.User.Unconfirmed, r.User.ModifyRevision = false, a.Revision() }))
		}
	}
}
