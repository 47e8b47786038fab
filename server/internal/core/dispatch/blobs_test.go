package dispatch

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/security/identity"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPeersAreOnlyForNodesWithTheSameAccess(t *testing.T) {
	w, servers := newWorld(t)
	follower := servers["s2"]
	// find returns the peers of a node that requests an image while it has work for the given one.
	find := func(id, namespace, work, image, login string) ([]*berthv1.BlobPeer, error) {
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{Id: id, Name: id, Status: berthv1.Node_ready}}}
		})
		config, _ := structpb.NewStruct(map[string]any{"image": work, "auth_variable": login})
		job := &berthv1.Job{Groups: []*berthv1.Group{{Tasks: []*berthv1.Task{{Driver: "container", Config: config}}}}}
		defer follower.prefetches.add(id, &berthv1.PrefetchOrder{Namespace: strings.TrimSuffix(namespace, "?"), Job: job})()
		resp, err := follower.FindPeers(t.Context(), &berthv1.FindPeersRequest{
			Endpoint: testEndpoint(id), Namespace: namespace, Image: image, AuthVariable: login, Digest: "sha256:" + strings.Repeat("1", 64),
		})
		return resp.GetPeers(), err
	}
	const private = "registry.example:5000/app:1"
	for _, c := range []struct {
		node, namespace, work, image, login string
		peers                               int
		denied                              bool
	}{
		{"first", "shop", private, private, "ci", 0, false},
		{"other-tag", "shop", "registry.example:5000/app:2", "registry.example:5000/app:2", "ci", 1, false},
		{"other-namespace", "rival", private, private, "ci", 0, false},
		{"no-credentials", "shop", private, private, "", 0, false},
		{"other-repository", "shop", "registry.example:5000/mine", "registry.example:5000/mine", "ci", 0, false},
		{"other-work", "shop", "nginx", private, "ci", 0, true},
		{"work-elsewhere", "shop?", private, private, "ci", 0, true},
	} {
		peers, err := find(c.node, c.namespace, c.work, c.image, c.login)
		if len(peers) != c.peers || (err != nil) != c.denied || c.denied && !problem.Is(problem.From(err), problem.Denied) {
			t.Errorf("%s: %d peers, error %v", c.node, len(peers), err)
		}
	}
	if len(follower.prefetches.on("first")) != 0 {
		t.Error("a finished prefetch still grants access")
	}
}

func testEndpoint(id string) *berthv1.PeerEndpoint {
	return &berthv1.PeerEndpoint{NodeId: id, Address: "192.0.2.1:7468", Fingerprint: make([]byte, 32), TicketKey: bytes.Repeat([]byte("k"), 16)}
}

func TestEndpointIsChecked(t *testing.T) {
	ctx := identity.NewContext(context.Background(), identity.Principal{Kind: identity.Node, ID: "n1"})
	if err := checkEndpoint(ctx, testEndpoint("n1")); err != nil {
		t.Error(err)
	}
	if err := checkEndpoint(ctx, testEndpoint("n2")); !problem.Is(err, problem.Denied) {
		t.Errorf("another node's endpoint: %v", err)
	}
	for _, address := range []string{"", "host.example:7468", "0.0.0.0:7468", "[fe80::1]:7468"} {
		e := testEndpoint("n1")
		e.Address = address
		if err := checkEndpoint(ctx, e); !problem.Is(err, problem.Invalid) {
			t.Errorf("address %q: %v", address, err)
		}
	}
}
