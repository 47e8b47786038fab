package roster

import (
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/consensus"
)

// observe parses servers such as "a1:dead,removed". The letter is the server's name and address.
func observe(text string) observation {
	o := observation{members: map[string]consensus.Member{}}
	for word := range strings.FieldsSeq(text) {
		id, flags, _ := strings.Cut(word, ":")
		has := func(flag string) bool { return strings.Contains(flags, flag) }
		m := consensus.Member{ID: id, Name: id[:1], RaftAddress: id[:1] + ":1", State: consensus.Alive, Formed: true, Leaving: has("leaving")}
		if has("dead") {
			m.State = consensus.Dead
		}
		if has("revoked") {
			o.revoked = append(o.revoked, &berthv1.ServerRef{Id: id})
			continue
		}
		o.members[id] = m
		if !has("removed") {
			o.peers = append(o.peers, consensus.Peer{ID: id, Name: m.Name, Address: m.RaftAddress, Voter: !has("joining"), Alive: !has("dead")})
		}
	}
	return o
}

func TestRoster(t *testing.T) {
	for name, test := range map[string]struct {
		history []string
		want    string
	}{
		"removed while dead":       {[]string{"a b c", "a b c:dead", "a b c:dead,removed"}, "a b c"},
		"no longer in gossip":      {[]string{"a b c", "a b"}, "a b c"},
		"dead before the roster":   {[]string{"a b c:dead,removed"}, "a b c"},
		"replaced before":          {[]string{"a b c1:dead,removed c2"}, "a b c2"},
		"returned":                 {[]string{"a b c", "a b", "a b c"}, "a b c"},
		"replacement catches up":   {[]string{"a b c", "a b d:joining"}, "a b c"},
		"replaced by another name": {[]string{"a b c", "a b c:dead,removed d"}, "a b d"},
		"replaced before removal":  {[]string{"a b c", "a b c:dead d", "a b c:dead d", "a b d"}, "a b d"},
		"namesake has priority":    {[]string{"a b c d e1", "a b c e2"}, "a b c d e2"},
		"removed one has priority": {[]string{"a b c d e", "a b c d:dead f"}, "a b c d f"},
		"returned after all":       {[]string{"a b c", "a b d", "a b c d"}, "a b c d"},
		"grown":                    {[]string{"a b c", "a b c d e"}, "a b c d e"},
		"left":                     {[]string{"a b c", "a b c:leaving", "a b"}, "a b"},
		"revoked":                  {[]string{"a b c", "a b c:revoked"}, "a b"},
	} {
		servers := observe(test.history[0]).initial()
		for _, text := range test.history {
			servers = observe(text).advance(servers)
		}
		var ids []string
		for _, s := range servers {
			ids = append(ids, s.GetId())
		}
		if got := strings.Join(ids, " "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
