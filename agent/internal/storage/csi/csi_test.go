package csi

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/csi/fileplugin"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var poolSpec = &berthv1.StoragePool{Csi: &berthv1.CSIPool{Plugin: "default/csi", Parameters: map[string]string{"clusterID": "a"}}}

func backendAt(t *testing.T, root string) *Backend {
	b, err := newAt(storage.Pool{NodeID: root, Spec: poolSpec, Log: slog.New(slog.DiscardHandler)}, root)
	must(t, err)
	return b
}

// startPlugin serves a plugin for the job default/csi under root, and returns the directory of its volumes.
func startPlugin(t *testing.T, root, hang string) string {
	return servePlugin(t, root, fileplugin.Config{Dir: t.TempDir(), Hang: hang})
}

func servePlugin(t *testing.T, root string, cfg fileplugin.Config) string {
	cfg.Hang, cfg.Violation = cmp.Or(cfg.Hang, "none"), t.Errorf
	must(t, os.MkdirAll(root+"/default/csi", 0o700))
	listener, err := net.Listen("unix", root+"/default/csi/"+socketFile)
	must(t, err)
	server := fileplugin.NewServer(cfg)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return cfg.Dir
}

func create(t *testing.T, b *Backend, id string) storage.Image {
	img := storage.Image{ID: id, Bytes: 4 << 20}
	var err error
	img.Handle, err = b.Create(t.Context(), img)
	must(t, err)
	return img
}

func TestHungVolume(t *testing.T) {
	root := t.TempDir()
	b := backendAt(t, root)
	if _, err := b.Probe(t.Context()); !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), "default/csi") {
		t.Errorf("without a plugin: %v", err)
	}
	startPlugin(t, root, "id-berth-hung")
	hung, impatient := create(t, b, "hung"), *b
	impatient.Timeout = time.Second
	failed := make(chan error)
	go func() {
		_, err := impatient.Attach(t.Context(), hung, storage.Use{Dir: root, Exclusive: true})
		failed <- err
	}()
	must(t, b.Destroy(t.Context(), create(t, b, "other")))
	if err := <-failed; !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), "did not answer") {
		t.Errorf("a hung call: %v", err)
	}
}

// The servers never learn the handle of a volume whose creation fails after the plugin's part.
func TestDestroyWithoutHandle(t *testing.T) {
	root := t.TempDir()
	b, dir := backendAt(t, root), startPlugin(t, root, "none")
	img := create(t, b, "a")
	img.Handle = nil
	must(t, b.Destroy(t.Context(), img))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the plugin still has %v", left)
	}
}

// The mock driver of kubernetes-csi/csi-test checks the arguments of each call. It stores no data.
func TestMockDriver(t *testing.T) {
	suite.Full(t)
	if _, err := exec.LookPath("mock-driver"); err != nil {
		t.Skip("needs mock-driver: go install github.com/kubernetes-csi/csi-test/v4/cmd/mock-driver@v4.0.2")
	}
	root, ctx := t.TempDir(), t.Context()
	b := backendAt(t, root)
	must(t, os.MkdirAll(b.dir, 0o700))
	mock := exec.CommandContext(ctx, "mock-driver")
	mock.Env = []string{"CSI_ENDPOINT=" + b.dir + "/" + socketFile}
	must(t, mock.Start())
	t.Cleanup(func() { _ = mock.Wait() })
	var err error
	delay.Poll(ctx, time.Minute, func() bool { _, err = b.Probe(ctx); return err == nil })
	must(t, err)

	img, use := create(t, b, "a"), storage.Use{Dir: root, Exclusive: true}
	if again := create(t, b, "a"); again.Handle[handleID] != img.Handle[handleID] {
		t.Errorf("a repeated call created %v after %v", again.Handle, img.Handle)
	}
	for range 2 {
		must(t, b.withAttachment(ctx, img, use, func(v *nodeVolume, _ string) error { return v.publish(ctx) }))
	}
	must(t, errors.Join(b.Detach(ctx, img, use), b.Detach(ctx, img, use)))
	img.Bytes *= 2
	must(t, b.Grow(ctx, img))
	s := storage.Snapshot{Name: "s"}
	s.Handle, err = b.Snapshot(ctx, img, s.Name)
	must(t, err)
	clone := storage.Image{ID: "clone", Bytes: img.Bytes}
	clone.Handle, err = b.Clone(ctx, clone, img, s)
	must(t, err)
	_, err = b.Stat(ctx, clone)
	must(t, errors.Join(err, b.Destroy(ctx, img), b.Destroy(ctx, img), b.DeleteSnapshot(ctx, img, s)))
	if _, err := b.Stat(ctx, img); !problem.Is(err, problem.NotFound) {
		t.Errorf("a destroyed volume: %v", err)
	}
}
