package cgroup

import (
	"errors"
	"os"
	"slices"
	"testing"
)

func TestPIDsIncludeDescendants(t *testing.T) {
	h := &Host{parent: "ours", hierarchies: []hierarchy{{mount: t.TempDir()}}}
	for group, pids := range map[string]string{"task": "1\n2\n", "task/empty/leaf": "3\n", "other": "4\n"} {
		dir := h.hierarchies[0].mount + "/ours/" + group
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(dir+"/cgroup.procs", []byte(pids), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if got := h.Group("task").PIDs(); !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("PIDs() = %v, want [1 2 3]", got)
	}
}
