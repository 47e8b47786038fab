package jobspec

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func canonicalWith(g *berthv1.Group, t *berthv1.Task) *berthv1.Job {
	g.Tasks = []*berthv1.Task{t}
	return Canonicalize(&berthv1.Job{Groups: []*berthv1.Group{g}})
}

func TestVMKillTimeout(t *testing.T) {
	fenced := &berthv1.Group{Stateful: &berthv1.Stateful{}, OnDisconnect: &berthv1.DisconnectPolicy{StopAfter: durationpb.New(time.Minute)}}
	for name, c := range map[string]struct {
		group *berthv1.Group
		task  *berthv1.Task
		want  time.Duration
	}{
		"VM":       {&berthv1.Group{}, &berthv1.Task{Driver: "qemu"}, 2 * time.Minute},
		"explicit": {&berthv1.Group{}, &berthv1.Task{Driver: "qemu", KillTimeout: durationpb.New(0)}, 0},
		"fenced":   {fenced, &berthv1.Task{Driver: "qemu"}, 5 * time.Second},
		"process":  {&berthv1.Group{}, &berthv1.Task{Driver: "exec"}, 5 * time.Second},
	} {
		if got := canonicalWith(c.group, c.task).GetGroups()[0].GetTasks()[0].GetKillTimeout().AsDuration(); got != c.want {
			t.Errorf("%s: kill_timeout = %s, want %s", name, got, c.want)
		}
	}
}

func TestVMWarnsOfProcessSettings(t *testing.T) {
	warnings := func(task *berthv1.Task) string {
		return strings.Join(Warnings(canonicalWith(&berthv1.Group{}, task)), "\n")
	}
	task := &berthv1.Task{Driver: "exec", User: "app", KillSignal: "SIGINT", Resources: &berthv1.Resources{Pids: 10}}
	if got := warnings(task) + warnings(&berthv1.Task{Driver: "qemu"}); got != "" {
		t.Errorf("unexpected warnings: %s", got)
	}
	task.Driver = "qemu"
	for _, field := range []string{"user", "resources.pids", "kill_signal"} {
		if got := warnings(task); !strings.Contains(got, field+" has no effect") {
			t.Errorf("no warning about %s in %q", field, got)
		}
	}
}
