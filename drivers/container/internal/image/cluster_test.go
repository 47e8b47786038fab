package image

import (
	"context"
	"io"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/berthd/berth/problem"
)

// oneFile is a Cluster that sends the same content for every digest.
type oneFile string

func (f oneFile) Fetch(_ context.Context, _ string, offset int64, to io.Writer) error {
	_, err := io.WriteString(to, string(f[offset:]))
	return err
}

func TestClusterResolver(t *testing.T) {
	const index = `{"schemaVersion":2,"manifests":[]}`
	resolver, name := clusterResolver{oneFile(index)}, "images.berth/shop/app@"+digest.FromString(index).String()
	_, target, err := resolver.Resolve(t.Context(), name)
	if err != nil || target.MediaType != ocispec.MediaTypeImageIndex || target.Size != int64(len(index)) {
		t.Fatalf("%v, %v", target, err)
	}
	if _, _, err := (clusterResolver{oneFile("{}")}).Resolve(t.Context(), name); !problem.Is(err, problem.Unavailable) {
		t.Errorf("a manifest with another digest: %v", err)
	}
	r, _ := resolver.Fetch(t.Context(), target)
	defer r.Close()
	r.Read(make([]byte, 3))
	r.(io.Seeker).Seek(10, io.SeekStart)
	if rest, err := io.ReadAll(r); err != nil || string(rest) != index[10:] {
		t.Errorf("after a seek: %q, %v", rest, err)
	}
}

func TestCheckNamespace(t *testing.T) {
	for ref, allowed := range map[string]bool{
		"nginx": true, "images.berth/shop/app:1@sha256:1": true, "images.berth/shop/app:1": false, "images.berth/rival/app@sha256:1": false,
	} {
		if err := CheckNamespace(ref, "shop"); (err == nil) != allowed {
			t.Errorf("%s: %v", ref, err)
		}
	}
}
