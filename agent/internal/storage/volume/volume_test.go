package volume

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func newManager(t *testing.T, hosts map[string]string) *Manager {
	m, err := New(t.TempDir(), hosts, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func mounting(alloc, kind, access string) *hook.Task {
	request := &berthv1.VolumeRequest{Name: "data", Type: kind, Access: access}
	return &hook.Task{
		Alloc: hook.Alloc{
			ID: alloc, Group: &berthv1.Group{Volumes: []*berthv1.VolumeRequest{request}},
			Assigned: &berthv1.Alloc{Assignment: &berthv1.Assignment{Volumes: []*berthv1.VolumeGrant{request.Grant("default")}}},
		},
		Spec:   &berthv1.Task{VolumeMounts: []*berthv1.VolumeMount{{Volume: "data", Destination: "/data/"}}},
		Driver: drivers.Info{Capabilities: []drivers.Capability{drivers.CapMounts}},
		Expand: func(_, text string) (string, error) { return text, nil },
	}
}

func TestWriterUnknownToServersKeepsItsClaim(t *testing.T) {
	m := newManager(t, map[string]string{"data": t.TempDir()})
	old, next := mounting("old", "host", ""), mounting("next", "host", "shared")
	m.Recover(t.Context(), old)
	if _, err := m.Setup(t.Context(), next); !hook.IsTransient(err) {
		t.Errorf("second writer: %v, want a transient error", err)
	}
	result, err := m.Setup(t.Context(), mounting("reader", "host", "read-only"))
	if want := (drivers.Mount{Source: m.hosts[0].GetPath(), Destination: "/data", ReadOnly: true}); err != nil || result.Mounts[0] != want {
		t.Errorf("reader: %v, %v", result, err)
	}
	m.Teardown(t.Context(), &old.Alloc)
	if _, err := m.Setup(t.Context(), next); err != nil {
		t.Errorf("after the first writer exited: %v", err)
	}
	next.Driver.Capabilities = nil
	if _, err := m.Setup(t.Context(), next); !problem.Is(err, problem.Unsupported) {
		t.Errorf("driver that ignores mounts: %v", err)
	}
}

func TestMissingDirectoryIsNotCreated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "disk")
	m := newManager(t, map[string]string{"data": dir + ":ro"})
	for _, kind := range []string{"named", "host"} {
		if _, err := m.Setup(t.Context(), mounting("a", kind, "read-only")); err == nil {
			t.Errorf("a missing %s volume was mounted", kind)
		}
	}
	for _, want := range []berthv1.Volume_Status{berthv1.Volume_unavailable, berthv1.Volume_ready} {
		m.Probe(t.Context())
		if got := m.List(); len(got) != 1 || got[0].GetStatus() != want {
			t.Errorf("got %v, want status %v", got, want)
		}
		os.Mkdir(dir, 0o755)
	}
	if _, err := m.Setup(t.Context(), mounting("a", "host", "shared")); !problem.Is(err, problem.Invalid) {
		t.Errorf("writing to a read-only host volume: %v", err)
	}
}

func TestInvalidInput(t *testing.T) {
	for name, path := range map[string]string{"a b": "/srv", "data": "srv:ro"} {
		if _, err := parseHosts(map[string]string{name: path}); err == nil {
			t.Errorf("host volume %q = %q was accepted", name, path)
		}
	}
}

func TestDirectoryOfAnEarlierRelease(t *testing.T) {
	dataDir := t.TempDir()
	m, err := New(dataDir, nil, slog.New(slog.DiscardHandler))
	dir := filepath.Join(dataDir, "volumes", "default", "data")
	if err := errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	if result, err := m.Setup(t.Context(), mounting("a", "named", "")); err != nil || result.Mounts[0].Source != dir || len(m.List()) != 1 {
		t.Errorf("mounted %v of %v: %v", result, m.List(), err)
	}

	img := storage.Image{ID: "id", Label: "default/data"}
	if err := errors.Join(m.directories.Adopt(img), m.directories.Release(img)); err != nil {
		t.Fatal(err)
	}
	if result, err := m.Setup(t.Context(), mounting("a", "named", "")); err != nil || result.Mounts[0].Source != m.directories.Path(img) {
		t.Errorf("a restart without a server mounted %v: %v", result, err)
	}
	if _, err := m.Setup(t.Context(), mounting("b", "named", "read-only")); err == nil {
		t.Error("another allocation got the directory by its name")
	}
}
