package dispatch

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNodesGetPrivateVMImagesOnlyForTheirNamespace(t *testing.T) {
	w, servers := newWorld(t)
	d := servers["s1"]
	for _, image := range []*berthv1.Image{{Namespace: "default", Name: "disk", Digest: "private"}, {Name: "disk", Digest: "shared"}} {
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_ImageRegistered{ImageRegistered: &berthv1.ImageRegistered{Image: image}}
		})
	}
	ctx := identity.NewContext(t.Context(), identity.Principal{Kind: identity.Node, ID: "n1"})
	for _, c := range []struct {
		namespace, digest string
		allowed           bool
	}{{"default", "private", true}, {"rival", "private", false}, {"rival", "shared", true}} {
		ref := "disk@" + c.digest
		config, _ := structpb.NewStruct(map[string]any{"image": ref})
		job := &berthv1.Job{Groups: []*berthv1.Group{{Tasks: []*berthv1.Task{{Driver: "qemu", Config: config}}}}}
		remove := d.prefetches.add("n1", &berthv1.PrefetchOrder{Namespace: c.namespace, Job: job})
		_, resolveErr := d.ResolveImage(ctx, &berthv1.ResolveImageRequest{Namespace: "default", Name: ref})
		fetchErr := d.checkImage(ctx, c.digest, true)
		swarm := d.swarmOf(&berthv1.FindPeersRequest{Endpoint: &berthv1.PeerEndpoint{NodeId: "n1"}, Namespace: c.namespace, Image: ref, Digest: c.digest})
		if (resolveErr == nil) != c.allowed || (fetchErr == nil) != c.allowed || (swarm != nil) != c.allowed {
			t.Errorf("%+v: resolve: %v, fetch: %v, swarm: %x", c, resolveErr, fetchErr, swarm)
		}
		remove()
	}
}
