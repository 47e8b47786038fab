package dispatch

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/security/identity"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestNodesReadOnlyTheContainerImagesOfTheirTasks(t *testing.T) {
	w, servers := newWorld(t)
	d := servers["s1"]
	add := func(c *berthv1.RegistryChanged) {
		c.Namespace, c.Repository = "default", "app"
		w.propose(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_RegistryChanged{RegistryChanged: c} })
	}
	for _, digest := range []string{"layer", "other"} {
		add(&berthv1.RegistryChanged{Change: &berthv1.RegistryChanged_BlobAdded{BlobAdded: &berthv1.ImageBlob{Digest: digest}}})
	}
	for _, image := range []*berthv1.ContainerImage{{Digest: "manifest", Blobs: []string{"layer"}}, {Digest: "index", Manifests: []string{"manifest"}}} {
		add(&berthv1.RegistryChanged{Change: &berthv1.RegistryChanged_ImageAdded{ImageAdded: image}})
	}
	ctx := identity.NewContext(t.Context(), identity.Principal{Kind: identity.Node, ID: "n1"})
	for _, c := range []struct {
		namespace, driver, image, digest string
		allowed                          bool
	}{
		{"default", "container", "images.berth/default/app:1@index", "index", true},
		{"default", "container", "images.berth/default/app:1@index", "layer", true},
		{"default", "container", "images.berth/default/app:1@index", "other", false},
		{"rival", "container", "images.berth/default/app@index", "layer", false},
		{"rival", "container", "images.berth/rival/app@index", "index", false},
		{"rival", "qemu", "disk@layer", "layer", false},
	} {
		config, _ := structpb.NewStruct(map[string]any{"image": c.image})
		job := &berthv1.Job{Groups: []*berthv1.Group{{Tasks: []*berthv1.Task{{Driver: c.driver, Config: config}}}}}
		remove := d.prefetches.add("n1", &berthv1.PrefetchOrder{Namespace: c.namespace, Job: job})
		if err := d.checkImage(ctx, c.digest, true); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
		remove()
	}
}
