package cgroup

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestDelegation(t *testing.T) {
	_, root := fakeHost(t, map[string]string{"unified": "memory"})
	root += "/unified"
	check := func(parent, name, want string) {
		t.Helper()
		h, err := probe(strings.NewReader("30 20 0:1 / "+root+" rw - cgroup2 cgroup rw\n"), parent)
		if err != nil {
			t.Fatal(err)
		}
		g := h.Group(name)
		if err := g.Make(); err != nil || g.Path() != want || !exists(root+want) {
			t.Errorf("group %s is at %s (%v), want %s", name, g.Path(), err, want)
		}
	}
	check("", "old/web", "/berth.slice/old.web")
	check("", "shims", "/berth.slice/shims")

	unit := root + "/berth-workloads.service"
	if err := errors.Join(os.Mkdir(unit, 0o755), os.WriteFile(unit+"/cgroup.procs", []byte("42\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	check("", "old/web", "/berth.slice/old.web")
	check("", "new/web", "/berth-workloads.service/allocs/new.web")
	check("", "shims", "/berth-workloads.service/allocs/shims")
	check("custom", "old/web", "/custom/old.web")
	if moved, err := os.ReadFile(unit + "/placeholder/cgroup.procs"); string(moved) != "42" {
		t.Errorf("the placeholder cgroup contains %q, %v", moved, err)
	}
}
