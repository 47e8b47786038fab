package swarm

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var (
	start = time.Unix(1e9, 0)
	key   = Key("default", "example/app", "", "sha256:1")
)

// lookup describes the node "RACK-N". The rack "down" is down.
func lookup(id string) *berthv1.Node {
	rack, _, _ := strings.Cut(id, "-")
	n := &berthv1.Node{Id: id, Status: berthv1.Node_ready, Meta: map[string]string{"rack": rack}}
	if rack == "down" {
		n.Status = berthv1.Node_down
	}
	return n
}

func endpoint(id string) *berthv1.PeerEndpoint {
	return &berthv1.PeerEndpoint{NodeId: id, Fingerprint: []byte("key of " + id), TicketKey: []byte("secret of " + id)}
}

func request(id string) *berthv1.FindPeersRequest {
	return &berthv1.FindPeersRequest{Endpoint: endpoint(id), Swarm: key}
}

func (t *Tracker) has(id string, now time.Time, keys ...[]byte) {
	t.Record(&berthv1.AnnounceBlobsRequest{Endpoint: endpoint(id), Complete: keys}, lookup, now)
}

func wantPeers(t *testing.T, resp *berthv1.FindPeersResponse, want ...string) {
	t.Helper()
	var got []string
	for _, p := range resp.GetPeers() {
		got = append(got, p.GetNodeId())
	}
	if !slices.Equal(got, want) {
		t.Errorf("peers %q, want %q", got, want)
	}
}

func TestDownloadsFormAShallowTreeWithOneLinkIntoEachRack(t *testing.T) {
	var tracker Tracker
	depth, children, origin, crossings := map[string]int{}, map[string]int{}, 0, 0
	for i := range 1000 {
		id := fmt.Sprintf("r%d-%d", i%25, i)
		peers := tracker.Find(request(id), lookup, start).GetPeers()
		if len(peers) == 0 {
			origin++
			continue
		}
		parent := peers[0].GetNodeId()
		depth[id] = depth[parent] + 1
		if children[parent]++; !peers[0].GetSameRack() {
			crossings++
		}
		if depth[id] > 11 || children[parent] > fanOut+1 {
			t.Fatalf("%s is at depth %d, and its parent has %d children", id, depth[id], children[parent])
		}
	}
	if origin != 1 || crossings != 24 {
		t.Errorf("%d downloads use the origin and %d cross racks, want 1 and 24", origin, crossings)
	}
}

func TestNoCycleAfterAFailureOrAnElection(t *testing.T) {
	var old, next Tracker
	old.Find(request("a-1"), lookup, start)
	second, third := request("a-2"), request("a-3")
	second.Rank = old.Find(second, lookup, start).GetRank()
	third.Rank = old.Find(third, lookup, start).GetRank()
	second.Skip, third.Skip = []string{"a-1"}, []string{"a-1"}
	for _, tracker := range []*Tracker{&old, &next} {
		tracker.Record(&berthv1.AnnounceBlobsRequest{Endpoint: third.Endpoint, Partial: []*berthv1.PartialBlob{{Swarm: key, Rank: third.Rank}}}, lookup, start)
		wantPeers(t, tracker.Find(second, lookup, start))
		wantPeers(t, tracker.Find(third, lookup, start), "a-2")
	}
}

func TestSelection(t *testing.T) {
	var tracker Tracker
	tracker.Find(request("a-partial"), lookup, start)
	tracker.has("a-partial", start) // sent before the download began
	tracker.has("b-1", start, key)
	tracker.has("down-1", start, key)
	tracker.has("a-tenant", start, Key("shop", "example/app", "", "sha256:1"))
	resp := tracker.Find(request("a-1"), lookup, start)
	wantPeers(t, resp, "a-partial", "b-1")
	if !identity.ValidBlobTicket(resp.Peers[1].Ticket, endpoint("b-1").TicketKey, key, endpoint("a-1").Fingerprint, start) {
		t.Error("the peer would refuse the ticket")
	}
	faster := request("a-1")
	faster.CompleteOnly = true
	wantPeers(t, tracker.Find(faster, lookup, start), "b-1")
	tracker.has("b-1", start)
	wantPeers(t, tracker.Find(faster, lookup, start))

	wantPeers(t, tracker.Find(request("a-2"), lookup, start.Add(2*ttl)))
	if len(tracker.nodes) != 1 || len(tracker.swarms) != 1 {
		t.Errorf("%d nodes and %d swarms remain after the others expired", len(tracker.nodes), len(tracker.swarms))
	}
}
