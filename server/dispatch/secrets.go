package dispatch

import (
	"maps"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/keyring"
	"github.com/berthd/berth/server/state"
)

// addSecrets decrypts the variable of known, or adds its identity token. If it returns false,
// known must not be sent: the agent would conclude that the variable was deleted.
func (f *follower) addSecrets(view *state.View, known *berthv1.Known) bool {
	keys, topic := f.s.server.cfg.Keyring, known.GetTopic()
	if keys == nil {
		return known.GetVariable().GetEncrypted() == nil
	}
	var err error
	if name := topic.GetIdentity(); name != nil {
		f.tokens[topic.Key()], err = keys.Identity(view, f.s.nodeID, name, f.tokens[topic.Key()])
		known.IdentityToken = f.tokens[topic.Key()].JWT
	} else {
		known.Variable, err = keys.Decrypt(view, known.GetVariable())
	}
	if err != nil {
		f.s.server.log.Error("cannot send a secret to an agent", "node_id", f.s.nodeID, "topic", topic.Key(), "error", err)
	}
	return err == nil
}

// nextRenewal drops the tokens that are no longer sent, and returns a channel that fires when one
// of the others is due for renewal.
func (f *follower) nextRenewal(sent map[string]*berthv1.Known) <-chan time.Time {
	maps.DeleteFunc(f.tokens, func(key string, _ keyring.Token) bool { return sent[key].GetIdentityToken() == "" })
	if len(f.tokens) == 0 {
		return nil
	}
	wait := berthv1.MaxIdentityTTL
	for _, token := range f.tokens {
		wait = min(wait, time.Until(token.RenewAt))
	}
	return time.After(wait)
}
