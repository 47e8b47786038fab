package container

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/moby/sys/mountinfo"

	"github.com/berthd/berth/drivers/container/internal/daemon"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
)

// rangeRegistry returns the address of a registry that supports requests for several ranges.
func rangeRegistry(t *testing.T) string {
	backend := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") == "" {
			backend.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		backend.ServeHTTP(whole, httptest.NewRequest(http.MethodGet, r.URL.Path, nil))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(whole.Body.Bytes()))
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// newLazyNode starts a stargz snapshotter and a containerd that uses it.
func newLazyNode(t *testing.T) (n *node, stopSnapshotter func()) {
	n = &node{dir: t.TempDir()}
	t.Cleanup(func() {
		mounts, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(n.dir))
		for _, m := range mounts {
			syscall.Unmount(m.Mountpoint, syscall.MNT_DETACH)
		}
	})
	run := func(socket string, args ...string) func() {
		cmd := exec.Command(args[0], append(args[1:], "--address", socket)...)
		check(t, cmd.Start())
		stop := func() { cmd.Process.Kill(); cmd.Wait() }
		t.Cleanup(stop)
		eventually(t, args[0], daemon.System(socket).Listening)
		return stop
	}
	stargz, config := filepath.Join(n.dir, "stargz.sock"), filepath.Join(n.dir, "config.toml")
	check(t, os.WriteFile(config, fmt.Appendf(nil, `version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
proxy_plugins.stargz = { type = "snapshot", address = %q }
`, stargz), 0o600))
	n.cfg = configFor(n.dir)
	n.cfg.Images.LazySnapshotter, n.cfg.Images.StallTimeout = "stargz", deadline
	stopSnapshotter = run(stargz, "stargz", "--root", filepath.Join(n.dir, "stargz"))
	run(n.cfg.Socket, "containerd", "--config", config, "--root", filepath.Join(n.dir, "root"), "--state", filepath.Join(n.dir, "state"))
	n.daemon = daemon.System(n.cfg.Socket)
	t.Cleanup(n.daemon.Close)
	client, err := n.daemon.Client(t.Context())
	check(t, err)
	n.client = client
	return n, stopSnapshotter
}

func TestLazyLoading(t *testing.T) {
	suite.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	needPrograms(t, "containerd", "runc", "busybox", "stargz", "ctr-remote")
	address := rangeRegistry(t)
	n, stopSnapshotter := newLazyNode(t)
	d := n.driver(t)
	// push pushes a new image as NAME:plain and NAME:lazy, and returns the content of its file /x.
	push := func(name string) string {
		text, plain, lazy := rand.Text(), address+"/"+name+":plain", address+"/"+name+":lazy"
		img, err := testimage.Spec{Busybox: true, Text: map[string]string{"/x": text}}.Build()
		check(t, err)
		check(t, testimage.Push(plain, img))
		for _, args := range []string{"content fetch --plain-http " + plain, "images convert --estargz --oci " + plain + " " + lazy, "images push --plain-http " + lazy} {
			if out, err := exec.Command("ctr-remote", append([]string{"-a", n.cfg.Socket, "-n", "convert"}, strings.Fields(args)...)...).CombinedOutput(); err != nil {
				t.Fatalf("ctr-remote %s: %v\n%s", args, err, out)
			}
		}
		return text
	}
	run := func(image, text, snapshotter string) {
		t.Helper()
		task := n.task(t, d, block{"image": address + "/" + image, "args": []any{"cat", "/x"}})
		start(t, d, task)
		wait(t, d, task)
		eventually(t, "the output", func() bool { return output(task, "stdout") == text })
		container, err := n.client.ContainerService().Get(t.Context(), containerID(task))
		check(t, err)
		if container.Snapshotter != snapshotter {
			t.Errorf("%s runs on %s, want %s", image, container.Snapshotter, snapshotter)
		}
		check(t, d.Remove(t.Context(), task, nil))
	}
	first, second, third := push("first"), push("second"), push("third")
	run("first:lazy", first, "stargz")
	run("first:lazy", first, "stargz") // Remove has collected garbage
	run("first:plain", first, "overlayfs")

	run("second:lazy", second, "stargz")
	prefetch := n.task(t, d, block{"image": address + "/second:lazy"})
	withoutID := *prefetch
	withoutID.ID = ""
	check(t, d.PullImages(t.Context(), &withoutID, nil))
	run("second:lazy", second, "overlayfs")

	stopSnapshotter()
	run("first:lazy", first, "overlayfs")
	run("third:lazy", third, "overlayfs")
}
