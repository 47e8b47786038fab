package volume

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/core/hook"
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
	m := newManager(t, nil)
	if err := m.Create(&berthv1.CreateVolumeRequest{Namespace: "default", Name: "data"}); err != nil {
		t.Fatal(err)
	}
	old, next := mounting("old", "named", ""), mounting("next", "named", "shared")
	m.Recover(t.Context(), old)
	if _, err := m.Setup(t.Context(), next); !hook.IsTransient(err) {
		t.Errorf("second writer: %v, want a transient error", err)
	}
	if err := m.Delete(&berthv1.DeleteVolumeRequest{Namespace: "default", Name: "data"}); !problem.Is(err, problem.Conflict) {
		t.Errorf("deleting a mounted volume: %v", err)
	}
	result, err := m.Setup(t.Context(), mounting("reader", "named", "read-only"))
	if want := (drivers.Mount{Source: m.List()[0].GetPath(), Destination: "/data", ReadOnly: true}); err != nil || result.Mounts[0] != want {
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
	m := newManager(t, nil)
	for _, q := range []*berthv1.CreateVolumeRequest{
		{Namespace: "default", Name: ".."}, {Namespace: "a/b", Name: "x"}, {Name: "x"},
		{Namespace: "default", Name: "x", Owner: "postgres"}, {Namespace: "default", Name: "x", Mode: "0999"},
	} {
		if err := m.Create(q); !problem.Is(err, problem.Invalid) {
			t.Errorf("%v: %v", q, err)
		}
	}
	for i := range berthv1.MaxNodeVolumes {
		os.MkdirAll(filepath.Join(m.root, "default", fmt.Sprint(i)), 0o700)
	}
	if err := m.Create(&berthv1.CreateVolumeRequest{Namespace: "default", Name: "x"}); !problem.Is(err, problem.Exhausted) {
		t.Errorf("above the limit: %v", err)
	}
	for name, path := range map[string]string{"a b": "/srv", "data": "srv:ro"} {
		if _, err := parseHosts(map[string]string{name: path}); err == nil {
			t.Errorf("host volume %q = %q was accepted", name, path)
		}
	}
}

func TestDirectoryKeepsItsOwner(t *testing.T) {
	m := newManager(t, nil)
	check := func(err error, owner string, mounts bool) {
		t.Helper()
		task := mounting("a", "named", "") // of the first namespace with the name
		_, refused := m.Setup(t.Context(), task)
		if got := m.List()[0].GetNamespaceId(); err != nil || got != owner || (refused == nil) != mounts {
			t.Fatalf("%v: the owner is %q, want %q; mounting: %v", err, got, owner, refused)
		}
		m.Teardown(t.Context(), &task.Alloc)
	}
	if err := m.Create(&berthv1.CreateVolumeRequest{Namespace: "default", Name: "new", NamespaceId: "b", JobNamespaceId: "b"}); err != nil {
		t.Fatal(err)
	}
	check(m.Rename(&berthv1.RenameVolumeRequest{Namespace: "default", Name: "new", NewName: "data"}), "b", false)
	q := &berthv1.CreateVolumeRequest{Namespace: "default", Name: "data", NamespaceId: "a"}
	check(m.Create(q), "b", false)
	q.Adopt = "data"
	check(m.Create(q), "a", true)
	err := m.Delete(&berthv1.DeleteVolumeRequest{Namespace: "default", Name: "data"})
	if left, _ := os.ReadDir(filepath.Join(m.root, "default")); err != nil || len(left) > 0 {
		t.Errorf("%v: left %v", err, left)
	}
}
