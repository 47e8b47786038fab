package consensus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// parseView parses a view in which each word describes one server:
//
//	a     a live voter
//	a?    a nonvoter that does not respond
//	b?9   a nonvoter that is 9 entries behind
//	a-    out of contact for less than the grace period
//	a--   out of contact for longer
//	a!    leaving
//	a~    a peer that has left
//	a>    at a new address
//	+d    a gossip member that is not a peer
//	d@a   the same, at a's address
//	+d*   a member of another Raft configuration
func parseView(tokens string) view {
	v := view{self: "a", set: "set", members: map[string]Member{}, goneFor: map[string]time.Duration{}, behind: map[string]uint64{}, grace: time.Minute}
	for _, w := range strings.Fields(tokens) {
		if w[0] == '+' || strings.Contains(w, "@") {
			id, at, _ := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(w, "+"), "*"), "@")
			if at == "" {
				at = id
			}
			m := Member{ID: id, State: Alive, RaftAddress: at + ":1"}
			if strings.HasSuffix(w, "*") {
				m.Set = "other"
			}
			v.members[id] = m
			continue
		}
		id, marks := w[:1], w[1:]
		p := raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id + ":1")}
		m := Member{ID: id, State: Alive, RaftAddress: id + ":1", Set: "set"}
		if strings.HasPrefix(marks, "?") {
			p.Suffrage = raft.Nonvoter
			var behind uint64
			if _, err := fmt.Sscanf(marks, "?%d", &behind); err == nil {
				v.behind[id] = behind
			}
		}
		m.Leaving = strings.Contains(marks, "!")
		if strings.Contains(marks, ">") {
			m.RaftAddress = id + ":2"
		}
		switch {
		case strings.Contains(marks, "~"):
			m.State = Left
			v.goneFor[id] = time.Millisecond
		case strings.Contains(marks, "--"):
			m.State = Dead
			v.goneFor[id] = time.Minute
		case strings.Contains(marks, "-"):
			m.State = Dead
			v.goneFor[id] = 59 * time.Second
		}
		v.peers = append(v.peers, p)
		v.members[id] = m
	}
	return v
}

func TestDecide(t *testing.T) {
	for _, c := range []struct{ view, want string }{
		{"a b c", ""},
		{"a b c +d", "adding server d"},
		{"a b c +e +d", "adding server d"},
		{"a b c +d*", ""},
		{"a b c d?", ""},
		{"a b c d?512", "promoting server d"},
		{"a b c d?513", ""},
		{"a b c>", "changing the address of server c"},
		{"a> b c", "changing the address of server a"},
		{"a b c-", ""},
		{"a b c--", "removing server c"},
		{"a b--", "removing server b"}, // a alone would be a quorum, but a leader without a quorum steps down first
		{"a b~", "removing server b"},  // b has left
		{"a b-- c--", ""},
		{"a b c-- d--", "removing server c"},
		{"a b c d-- e--", "removing server d"},
		{"a b c-- d-- e--", ""},
		{"a b c!", "removing server c"},
		{"a b!", "removing server b"},
		{"a! b c", ""}, // the leader transfers leadership first
		{"a b c~", "removing server c"},
		{"a b c- d@c", "removing server c"}, // c's host returned without its data
		{"a b c d@c", "adding server d"},    // Raft refuses this because c is live, and the error is reported
		{"a b c?-- +d", "removing server c"},
		{"a b c~ +d", "removing server c"},
		{"a", ""},
		{"a +b", "adding server b"},
	} {
		got := decide(parseView(c.view))
		if s := strings.TrimSpace(string(got.kind) + " " + string(got.server.ID)); s != c.want {
			t.Errorf("%-22s got %q (%s), want %q", c.view, s, got.reason, c.want)
		}
	}
}

// For any view, a removal leaves a quorum of live servers and never removes the leader. An added
// server is not already a peer.
func TestDecideIsSafe(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tokens := []string{"a"}
		for _, id := range "bcdefg" {
			mark := rapid.SampledFrom([]string{"", "?", "?1", "?9999", "-", "--", "!", "~", ">", "+", "+*", "none"}).Draw(t, string(id))
			switch mark {
			case "none":
			case "+", "+*":
				tokens = append(tokens, "+"+string(id)+mark[1:])
			default:
				tokens = append(tokens, string(id)+mark)
			}
		}
		v := parseView(strings.Join(tokens, " "))
		got := decide(v)
		switch got.kind {
		case remove:
			if string(got.server.ID) == v.self || !v.quorumWithout(got.server.ID) {
				t.Fatalf("%v: %+v", tokens, got)
			}
		case addServer:
			for _, p := range v.peers {
				if p.ID == got.server.ID {
					t.Fatalf("%v: %+v", tokens, got)
				}
			}
		}
	})
}

func fresh(id, promise string) Member {
	return Member{ID: id, State: Alive, Expect: 3, Promise: promise, RaftAddress: id}
}

func TestDecideBootstrap(t *testing.T) {
	abc := decideBootstrap(fresh("a", ""), []Member{fresh("a", ""), fresh("b", ""), fresh("c", "")}).digest
	formedB := fresh("b", abc)
	formedB.Formed = true
	five := fresh("b", "")
	five.Expect = 5
	joiner := fresh("d", "")
	joiner.Expect = 0
	dead := fresh("c", abc)
	dead.State = Dead
	for _, c := range []struct {
		name    string
		self    Member
		members []Member
		start   bool
		wait    string
	}{
		{"alone", fresh("a", ""), nil, false, "found 1"},
		{"two of three", fresh("a", ""), []Member{fresh("b", "")}, false, "found 2"},
		{"no promises yet", fresh("a", ""), []Member{fresh("b", ""), fresh("c", "")}, false, "to agree"},
		{"one is missing", fresh("a", abc), []Member{fresh("b", abc), fresh("c", "")}, false, "waiting for c to agree"},
		{"all agreed, the lowest starts", fresh("a", abc), []Member{fresh("b", abc), fresh("c", abc)}, true, ""},
		{"all agreed, the others wait", fresh("b", abc), []Member{fresh("a", abc), fresh("c", abc)}, false, ""},
		{"one agreed to another set", fresh("a", abc), []Member{fresh("b", abc), fresh("c", "xyz")}, false, "a different set"},
		{"a cluster exists", fresh("a", abc), []Member{formedB, fresh("c", abc)}, false, "to be added to the cluster that b"},
		{"different expectations", fresh("a", ""), []Member{five, fresh("c", "")}, false, "bootstrap_expect 5"},
		{"one joins only", fresh("a", ""), []Member{fresh("b", ""), joiner}, false, "found 2"},
		{"one is dead", fresh("a", abc), []Member{fresh("b", abc), dead}, false, "found 2"},
		{"a fourth waits", fresh("d", ""), []Member{fresh("a", abc), fresh("b", abc), fresh("c", abc)}, false, "to be added"},
		{"joins only", joiner, []Member{fresh("a", ""), fresh("b", ""), fresh("c", "")}, false, "bootstrap_expect is 0"},
	} {
		f := decideBootstrap(c.self, append(c.members, c.self))
		if f.start != c.start || !strings.Contains(f.wait, c.wait) || c.wait == "" && f.wait != "" {
			t.Errorf("%s: %+v, want start=%v wait=%q", c.name, f, c.start, c.wait)
		}
	}
}
