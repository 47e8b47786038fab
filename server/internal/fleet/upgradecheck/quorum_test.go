package upgradecheck

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRisk(t *testing.T) {
	// The node is on the host of the servers named a.
	for servers, want := range map[string]string{
		"a": "", "a b": "", "a b c": "", "b c:dead": "", "a b c d e:absent": "", "a:dead b c d e:dead": "",
		"a b:absent":                 "berth server forget b",
		"a b c:dead":                 "berth server forget c",
		"a b c:absent":               "berth server forget c",
		"a b c d:absent e:absent":    "berth server forget e",
		"a b c:lagging":              "server c is unavailable or lagging",
		"a b c:leaving":              "server c is being restarted",
		"a:lagging b c:absent":       "berth server forget c",
		"a:dead a b c d:absent":      "berth server forget d",
		"a b c:absent d:joining":     "berth server forget c",
		"a:joining b c d:absent":     "",
		"a b c:unresponsive":         "server c is unavailable",
		"a:unresponsive b c d:dead":  "berth server forget d",
		"a b c d:leaving e:absent":   "berth server forget e",
		"a b c d:leaving e f:absent": "berth server forget f",
	} {
		raft := &berthv1.GetRaftResponse{}
		var leaving Voters
		for word := range strings.FieldsSeq(servers) {
			name, state, _ := strings.Cut(word, ":")
			down := state == "dead" || state == "absent"
			p := &berthv1.RaftPeer{Name: name, Voter: state != "joining", Alive: !down, Unresponsive: down || state == "unresponsive", LastContact: durationpb.New(0)}
			switch state {
			case "absent":
				raft.Absent = append(raft.Absent, p)
				continue
			case "lagging":
				p.Behind = 5000
			case "leaving":
				leaving = append(leaving, p)
			}
			raft.Peers = append(raft.Peers, p)
		}
		if got := VotersOf(raft).Risk(&berthv1.Node{Name: "a"}, leaving); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", servers, got, want)
		}
	}
}
