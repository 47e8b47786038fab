package follow

import (
	"testing"

	"github.com/berthd/berth/command/internal/cli/clitest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestRetriesArePrintedOnce(t *testing.T) {
	task := &berthv1.TaskState{Task: "t", Restarts: 1, Events: []*berthv1.TaskEvent{{Type: "exited", ExitCode: 3}}}
	alloc := &berthv1.Alloc{Id: "a0000000", Group: "g", NodeName: "n1", Status: berthv1.Alloc_running, Tasks: []*berthv1.TaskState{task}}
	a, out, _ := clitest.App()
	printed := map[string]bool{}
	for _, change := range []func(){
		func() {},
		func() { task.Events = append(task.Events, &berthv1.TaskEvent{Type: "exited", ExitCode: 4}) },
		func() { alloc.Status, alloc.StatusReason = berthv1.Alloc_failed, "task t failed" },
		func() { alloc.NextAlloc = "b0000000" },
		func() {},
	} {
		change()
		printRetries(a, []*berthv1.Alloc{alloc}, printed)
	}
	const want = "g[0] on n1: t exited with code 3; restart 1\ng[0] failed on n1: task t failed; rescheduled as b0000000\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out, want)
	}
}
