package workloadkind

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

func TestSidecarWithAStoreImage(t *testing.T) {
	for _, c := range []struct {
		image, namespaces string
		valid             bool
	}{
		{"images.berth/shop/shipper:1", "shop", true},
		{"images.berth/shop/shipper:1", "", false},
		{"images.berth/shop/shipper:1", "billing", false},
		{"images.berth/shop/shipper:1", "shop billing", false},
		{"registry.example.com/shop/shipper:1", "", true},
	} {
		s := proto.CloneOf(Sidecar.Example)
		s.Namespaces = strings.Fields(c.namespaces)
		s.Tasks[0].Config.Fields["image"] = structpb.NewStringValue(c.image)
		if err := validateSidecar(s); (err == nil) != c.valid {
			t.Errorf("%s in %q: got error %v, want valid = %t", c.image, c.namespaces, err, c.valid)
		}
	}
}
