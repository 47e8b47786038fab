package api

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestUnsizedVolumeCannotEscapeAQuota(t *testing.T) {
	c := newVMCluster(t)
	c.update(func(tx *state.Tx) {
		tx.SetFeatureLevel(volumerules.DirectoryLevel)
		for _, n := range slices.Collect(tx.Nodes("")) {
			n = proto.CloneOf(n)
			n.FeatureLevel = volumerules.DirectoryLevel
			tx.PutNode(n)
		}
	})
	create := func(caller string, status int) {
		t.Helper()
		c.rest(c.tokens[caller], "POST", "/v1/volumes", `{"name": "v", "namespace": "shop", "dry_run": true}`).contains(t, status, "")
	}
	create("shop", 200)
	c.update(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "shop", Quota: &berthv1.Quota{StorageMib: 32}})
	})
	create("shop", 403)
	create("operator", 200)
	c.rest(c.tokens["operator"], "PUT", "/v1/resources/limits/shop", `{"spec": {"unsized_volumes": true}}`).contains(t, 200, "")
	create("shop", 200)
}
