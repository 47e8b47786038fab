package image

import (
	"context"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

// tenantCluster has one image per namespace, whatever its name.
type tenantCluster struct {
	cluster
	digests map[string]string
}

func (c *tenantCluster) ResolveIn(_ context.Context, namespace, name string) (string, error) {
	if _, pin, pinned := strings.Cut(name, "@"); c.digests[namespace] != "" && (!pinned || pin == c.digests[namespace]) {
		return c.digests[namespace], nil
	}
	return "", problem.New(problem.NotFound, "image", "image %q not found", name)
}

func TestCachedClusterImageStaysInItsNamespace(t *testing.T) {
	red, blue := disk(1), disk(2)
	c := &tenantCluster{
		cluster: cluster{blobs: map[string][]byte{sum256(red): red, sum256(blue): blue}},
		digests: map[string]string{"red": sum256(red), "blue": sum256(blue)},
	}
	s := newStore(t, func(cfg *Config) { cfg.Cluster = c })
	web := newFileServer(t, map[string][]byte{"/disk": blue})
	own := Source{Ref: "disk@" + sum256(red), Namespace: "red", NamespaceID: "1"}
	checkContent(t, ensure(t, s, own), red)
	checkContent(t, ensure(t, s, Source{Ref: "disk", Namespace: "blue"}), blue)

	delete(c.digests, "red")
	checkContent(t, ensure(t, s, own), red) // a namespace keeps its access without the servers
	for name, src := range map[string]Source{
		"pinned name":         {Ref: own.Ref, Namespace: "blue"},
		"checksum of a name":  {Ref: "disk", Checksum: sum256(red), Namespace: "blue"},
		"checksum of a URL":   {Ref: web.URL + "/disk", Checksum: sum256(red), Namespace: "blue"},
		"recreated namespace": {Ref: own.Ref, Namespace: "red", NamespaceID: "2"},
	} {
		if base, release, err := s.Ensure(t.Context(), src, nil); err == nil {
			release()
			t.Errorf("%s: got the base %s", name, base.Digest)
		}
	}
}
