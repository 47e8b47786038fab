package image

import (
	"context"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/testkit/testimage"
	"github.com/berthd/berth/problem"
)

func TestArchives(t *testing.T) {
	f := newFixture(t, t.TempDir())
	path := f.dir + "/app.tar"
	ref := "oci-archive:" + path
	f.mustFail(ref, problem.Invalid, "no such file")
	f.mustFail("oci-archive:"+f.dir, problem.Invalid, "not a regular file")
	for _, version := range []string{"v1", "v2"} {
		check(t, testimage.WriteArchive(path, build(version, "")))
		f.mustPull(ref, Never, version)
	}
	check(t, os.Truncate(path, 2000))
	f.mustFail(ref, problem.Invalid, "complete OCI or Docker archive")
	check(t, testimage.WriteArchive(path, build("", "s390x")))
	f.mustFail(ref, problem.Invalid, "built for linux/s390x")
	garbage := static.NewLayer([]byte(strings.Repeat("not a tar file", 100)), types.OCIUncompressedLayer)
	check(t, testimage.WriteArchive(path, must(mutate.AppendLayers(build("", ""), garbage))))
	f.mustFail(ref, problem.Invalid, "is corrupt")

	saved, a, b := build("saved", ""), must(name.NewTag("app:a")), must(name.NewTag("app:b"))
	check(t, tarball.MultiWriteToFile(path, map[name.Tag]v1.Image{a: saved, b: build("other", "")}))
	f.mustFail("docker-archive:"+path, problem.Invalid, "contains 2 images")
	check(t, tarball.MultiWriteToFile(path, map[name.Tag]v1.Image{a: saved, b: saved}))
	check(t, exec.Command("gzip", path).Run())
	f.mustPull("docker-archive:"+path+".gz", Missing, "saved")

	outside := t.TempDir() + "/app.tar"
	check(t, testimage.WriteArchive(outside, saved))
	check(t, os.Symlink(outside, path))
	f.mustFail("oci-archive:"+outside, problem.Invalid, "image_dirs")
	f.mustFail(ref, problem.Invalid, "image_dirs")
}

func TestGarbageCollectionAndFullDisk(t *testing.T) {
	needHost(t)
	root := t.TempDir()
	check(t, syscall.Mount("tmpfs", root, "tmpfs", 0, "size=20m"))
	t.Cleanup(func() { check(t, syscall.Unmount(root, syscall.MNT_DETACH)) })
	f, ctx, now := newFixture(t, root), t.Context(), time.Now()
	push := func(name string, mib int) string {
		img := must(testimage.Spec{Text: map[string]string{name: strings.Repeat("x", mib<<20)}}.Build())
		check(t, testimage.Push(f.registry+"/"+name+":1", img))
		return f.registry + "/" + name + ":1"
	}
	collect := func(after time.Duration, want ...string) {
		t.Helper()
		if got := must(f.Collect(ctx, now.Add(after))); !slices.Equal(got, want) {
			t.Errorf("after %s: deleted %v, want %v", after, got, want)
		}
	}
	f.mustFail(push("huge", 30), problem.Exhausted, "not enough disk space")
	large := must(mutate.AppendLayers(build("", ""), static.NewLayer(make([]byte, 21<<20), types.OCIUncompressedLayer)))
	check(t, testimage.Push(f.registry+"/large:1", large))
	f.mustFail(f.registry+"/large:1", problem.Exhausted, "not enough disk space") // already while downloading
	viaPeers := fetchFunc(func(ctx context.Context, b drivers.Blob, w io.Writer) error { return b.Origin(ctx, 0, w) })
	before := f.objects()
	if _, err := f.Ensure(WithRequester(ctx, Requester{Peers: viaPeers}), f.registry+"/large:1", Missing, nil, nil); !problem.Is(err, problem.Exhausted) || f.objects() > before {
		t.Errorf("a full disk with peers: %v; %d objects, %d before", err, f.objects(), before)
	}

	used, older, newer := push("used", 4), push("older", 4), push("newer", 4)
	for _, ref := range []string{used, older, newer} {
		f.mustPull(ref, Missing, "")
	}
	container := must(f.client.NewContainer(ctx, "c", containerd.WithImageName(used), containerd.WithSpec(&oci.Spec{})))
	touch(ctx, f.client, must(f.client.ImageService().Get(ctx, newer)), now.Add(30*time.Minute))
	collect(time.Hour)
	f.cfg.MaxDiskPercent = 55
	collect(time.Minute)
	collect(time.Hour, older)
	collect(100*time.Hour, newer)
	f.mustPull(used, Never, "")
	check(t, container.Delete(ctx))
	collect(101 * time.Hour)
	collect(200*time.Hour, used)
	if n := f.objects(); n != 0 {
		t.Errorf("%d objects are left", n)
	}
}
