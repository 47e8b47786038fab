package capacity

import (
	"fmt"
	"testing"
	"time"

	"github.com/berthd/berth/internal/fleet/failure"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func voters(names ...string) *berthv1.GetRaftResponse {
	raft := &berthv1.GetRaftResponse{}
	for i, name := range names {
		raft.Peers = append(raft.Peers, &berthv1.RaftPeer{Id: "id-" + name, Name: name, Address: fmt.Sprintf("198.51.100.%d:7462", i+1), Voter: true, Alive: true})
	}
	return raft
}

func TestQuorum(t *testing.T) {
	const loses, keeps, doubtful = "lost: the servers lose their quorum: ", "note: the servers keep their quorum: ", "unknown: the servers may lose their quorum: "
	oneDown, byAddress, byDNS, shrunk := voters("h1", "h2", "h3"), voters("s1"), voters("s1"), voters("h1", "h2", "h3")
	oneDown.Peers[2].Alive, byAddress.Peers[0].Address, byDNS.Peers[0].Address = false, "192.0.2.1:7462", "berth.example.com:7462"
	shrunk.Absent = voters("x", "y").GetPeers()
	for name, tc := range map[string]struct {
		raft         *berthv1.GetRaftResponse
		domain, want string
	}{
		"one of three":              {voters("h1", "h2", "h3"), "h1", keeps + "1 of 3 runs on this host"},
		"no server":                 {voters("h1", "h2", "h3"), "h4", ""},
		"a rack with two":           {voters("h1", "h2", "h3"), "r1", loses + "2 of 3 run in r1"},
		"a rack with one":           {voters("h1", "h2", "h3"), "r2", keeps + "1 of 3 runs in r2"},
		"one of two":                {voters("h1", "h2"), "h1", loses + "1 of 2 runs on this host"},
		"one is down":               {oneDown, "h1", loses + "1 of 3 runs on this host; unavailable: h3"},
		"the one that is down":      {oneDown, "h3", ""},
		"dead servers were removed": {shrunk, "h1", keeps + "1 of 3 runs on this host"},
		"found by its address":      {byAddress, "h1", loses + "the only server runs on this host"},
		"a host of its own":         {voters("s1"), "s1", loses + "the only server runs on this host"},
		"not on this host":          {voters("s1"), "h1", ""},
		"an unknown host":           {byDNS, "h1", doubtful + "the host of s1 is unknown"},
		"an unknown rack":           {voters("h1", "h3", "s1"), "r1", doubtful + "the rack of s1 is unknown"},
		"unknown servers":           {nil, "h1", doubtful + "their places are unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			f := failureOf(t, NewSimulation(newCluster(t, 4).View(), time.Now(), tc.raft, nil), tc.domain)
			got := ""
			for _, impact := range f.GetImpacts() {
				got += failure.Label(impact) + ": " + failure.Text(impact)
			}
			if got != tc.want {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

func TestStopCountsTheHostsThatAreStopped(t *testing.T) {
	sim := NewSimulation(newCluster(t, 4).View(), time.Now(), voters("h1", "h2", "h3"), nil)
	if got := sim.Stop("h1"); len(got) != 1 || failure.Worst(got) != failure.Survives || len(sim.Stop("h4")) > 0 {
		t.Errorf("with all servers: %v", got)
	}
	if sim.setStopped([]string{"h2"}, true); failure.Worst(sim.Stop("h1")) != failure.Fails {
		t.Errorf("without h2: %v", sim.Stop("h1"))
	}
}
