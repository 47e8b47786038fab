package shim

import (
	"os"
	"path/filepath"
	"testing"
)

// A cgroup that cannot be joined stops the process at the point from which the agent can see it.
func TestOOMScoreIsSetBeforeJoiningCgroups(t *testing.T) {
	const file = "/proc/self/oom_score_adj"
	original, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.WriteFile(file, original, 0); err != nil {
			t.Error(err)
		}
	})
	var spec Spec
	spec.OOMScoreAdj, spec.TaskProcs = 999, []string{filepath.Join(t.TempDir(), "missing", "cgroup.procs")}
	if joinCgroups(&spec) == nil {
		t.Fatal("joined a cgroup that does not exist")
	}
	if score, err := os.ReadFile(file); err != nil || string(score) != "999\n" {
		t.Errorf("the score is %q (%v), want 999", score, err)
	}
}
