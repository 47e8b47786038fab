package runner

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// groupOf parses a group with one word per task: its role (pre, pre+, main, leader, post, post+,
// last, mesh; + marks a sidecar, ^ an ordered task), then its state: - not started, > running, . succeeded, ! failed, x
// dead without having started.
func groupOf(text string) []member {
	parts := map[string]role{
		"pre": rolePrestart, "pre+": rolePrestartSidecar, "main": roleMain, "leader": roleMain,
		"post": rolePoststart, "post+": rolePoststartSidecar, "last": rolePoststop, "mesh": rolePrestartSidecar,
	}
	var group []member
	for i, field := range strings.Fields(text) {
		name, how := field[:len(field)-1], field[len(field)-1]
		st := &berthv1.TaskState{Task: fmt.Sprintf("t%d", i)}
		if strings.ContainsRune(">.!", rune(how)) {
			st.StartTime, st.Phase = nowPB(), berthv1.TaskState_started
		}
		if strings.ContainsRune(".!x", rune(how)) {
			st.Phase, st.Failed = berthv1.TaskState_dead, how == '!'
		}
		name, ordered := strings.CutPrefix(name, "^")
		p, ok := parts[name]
		if !ok {
			panic(field)
		}
		group = append(group, member{role: p, leader: name == "leader", ordered: ordered, mesh: name == "mesh", state: st})
	}
	return group
}

// TestDirectives checks the directives: h hold, g go, s stop.
func TestDirectives(t *testing.T) {
	for _, tc := range []struct {
		name, group, want string
		stop              string
	}{
		{"one task", "main-", "g", ""},
		{"one task runs", "main>", "g", ""},
		{"stop ordered", "main>", "s", "x"},
		{"prestart tasks start first, concurrently", "pre- pre- main-", "g g h", ""},
		{"one prestart task is done", "pre. pre> main-", "g g h", ""},
		{"all prestart tasks are done", "pre. pre. main-", "g g g", ""},
		{"whatever their order in the spec", "main- pre-", "h g", ""},
		{"ordered tasks wait for those before them", "pre> ^pre- ^pre+- pre- main-", "g h h g h", ""},
		{"the next ordered task starts", "pre. ^pre+- ^pre- main-", "g g h h", ""},
		{"an ordered task follows a started sidecar", "pre. ^pre+> ^pre- main-", "g g g h", ""},
		{"an ordered task does not start after a failure", "pre! ^pre- main-", "s s s", ""},
		{"a sidecar has to start first", "pre+- main-", "g h", ""},
		{"a sidecar has started", "pre+> main-", "g g", ""},
		{"a prestart task failed", "pre! pre> pre+> main- last-", "s s g s h", ""},
		{"unstarted tasks do not start once the group stops", "pre! pre+- main-", "s h s", ""},
		{"the sidecar waits while others are stopped", "pre! pre> pre+- main-", "s s h s", ""},
		{"poststart waits for all main tasks", "main> main- post- post+-", "g g h h", ""},
		{"poststart", "main> main> post- post+-", "g g g g", ""},
		{"a main task that has ended has started", "main. main> post-", "g g g", ""},
		{"one batch task exits, the other keeps running", "main. main> pre+>", "g g g", ""},
		{"all main tasks have ended: sidecars, the last first", "pre+> pre+> main. post+> post+>", "g g g g s", ""},
		{"then the one before", "pre+> pre+> main. post+> post+.", "g g g s s", ""},
		{"then those that were first", "pre+> pre+> main. post+. post+.", "g s g s s", ""},
		{"then the first", "pre+> pre+. main. post+. post+.", "s s g s s", ""},
		{"a poststart task completes before sidecars stop", "pre+> main. post>", "g g g", ""},
		{"stop ordered, sidecars keep running", "pre. pre+> main> post> post+> last-", "s g s s g h", "x"},
		{"stop ordered, unstarted poststart sidecar", "pre+> main> post+-", "g s h", "x"},
		{"stop ordered, main tasks have exited", "pre. pre+> main. post. post+> last-", "s g s s s h", "x"},
		{"poststop when all others have ended", "pre. main. pre+. last-", "g g s g", ""},
		{"poststop after a failure", "pre! mainx last-", "s s g", ""},
		{"poststop when stopped", "main. last-", "s g", "x"},
		{"a poststop task is not stopped", "main. last>", "s g", "x"},
		{"no poststop where nothing ran", "prex mainx last-", "s s s", "x"},
		{"the leader ends", "leader. main> pre+> last-", "s s g h", ""},
		{"a main task that does not lead ends", "leader> main.", "g g", ""},
		{"a main task fails", "main! main> pre+>", "s s g", ""},
		{"a sidecar fails", "main> pre+!", "s g", ""},
		{"a poststop task fails", "main. last!", "g g", ""},
		{"the mesh outlasts other sidecars", "pre+> main. mesh>", "s g g", ""},
		{"the mesh serves a poststop task", "main. last- mesh>", "s g g", "x"},
		{"the mesh stops last", "main. last. mesh>", "g g s", ""},
		{"no poststop where only the mesh ran", "mainx last- mesh>", "s s g", "x"},
	} {
		var got []string
		for _, d := range directives(groupOf(tc.group), tc.stop) {
			switch {
			case d.stop != "":
				got = append(got, "s")
			case d.hold:
				got = append(got, "h")
			default:
				got = append(got, "g")
			}
		}
		if g := strings.Join(got, " "); g != tc.want {
			t.Errorf("%s: %s: %s, want %s", tc.name, tc.group, g, tc.want)
		}
	}
}

// TestDirectivesNeverDeadlock runs groups of every shape to completion. Regardless of when tasks exit or
// the group is stopped, all tasks must terminate in the documented order.
func TestDirectivesNeverDeadlock(t *testing.T) {
	parts := []string{"pre", "pre+", "main", "leader", "post", "post+", "last"}
	shapes := [][]string{{"main"}}
	for range 3 {
		for _, s := range shapes[:len(shapes):len(shapes)] {
			for _, p := range parts {
				shapes = append(shapes, append(append([]string(nil), s...), p))
			}
		}
	}
	for _, shape := range shapes {
		for _, stopAt := range []int{-1, 0, 1, 2, 3} {
			for _, fails := range []int{-1, 0, 1, 2} {
				play(t, shape, stopAt, fails)
				play(t, append([]string{"mesh"}, shape...), stopAt, fails)
			}
		}
	}
}

// play runs a group with one change per step. The task at index fails exits with an error, and the
// group is stopped at step stopAt.
func play(t *testing.T, shape []string, stopAt, fails int) {
	t.Helper()
	var log []string
	group := groupOf(strings.Join(shape, "- ") + "-")
	stop := ""
	for step := range 40 {
		if step == stopAt {
			stop = "x"
		}
		ds := directives(group, stop)
		moved := false
		for i, d := range ds {
			st := group[i].state
			switch {
			case moved || group[i].dead():
			case d.stop != "":
				st.Phase, moved = berthv1.TaskState_dead, true
			case !group[i].ran() && !d.hold:
				checkStart(t, shape, log, group, i)
				st.StartTime, st.Phase, moved = nowPB(), berthv1.TaskState_started, true
			case group[i].ran() && (!group[i].role.sidecar() || i == fails):
				st.Phase, st.Failed, moved = berthv1.TaskState_dead, i == fails, true
			}
			if moved {
				log = append(log, fmt.Sprintf("%s%d:%s", shape[i], i, st.GetPhase()))
				break
			}
		}
		if !moved {
			break
		}
	}
	if !all(group, member.dead) {
		t.Errorf("%v, stop at %d, %d fails: stuck after %v", shape, stopAt, fails, log)
	}
}

// checkStart checks the preconditions of a task's start.
func checkStart(t *testing.T, shape, log []string, group []member, i int) {
	t.Helper()
	for j, m := range group {
		bad := false
		switch group[i].role {
		case roleMain:
			bad = m.role == rolePrestart && !m.dead() || m.role == rolePrestartSidecar && !m.up()
		case rolePoststart, rolePoststartSidecar:
			bad = m.role == roleMain && !m.up()
		case rolePoststop:
			bad = m.role != rolePoststop && !m.mesh && !m.dead()
		}
		if bad {
			t.Errorf("%v: %s%d starts before %s%d: %v", shape, shape[i], i, shape[j], j, log)
		}
	}
}

func TestAllocStatus(t *testing.T) {
	for _, tc := range []struct {
		group string
		want  berthv1.Alloc_Status
	}{
		{"", berthv1.Alloc_pending}, {"main-", berthv1.Alloc_pending}, {"main> main-", berthv1.Alloc_pending},
		{"main> main>", berthv1.Alloc_running}, {"main> main.", berthv1.Alloc_running},
		{"main. main.", berthv1.Alloc_complete}, {"main. main!", berthv1.Alloc_failed},
		{"main> main!", berthv1.Alloc_running}, // still being stopped: its grant is not free
		{"pre> pre+> main-", berthv1.Alloc_pending}, {"pre. pre+> main>", berthv1.Alloc_running},
		{"main> post- post+- last-", berthv1.Alloc_running}, {"main. pre+>", berthv1.Alloc_running},
		{"main. last-", berthv1.Alloc_running}, {"main. last>", berthv1.Alloc_running}, {"main. last.", berthv1.Alloc_complete},
		{"main. last!", berthv1.Alloc_complete}, // the work was done
		{"pre! mainx last.", berthv1.Alloc_failed}, {"main. pre+!", berthv1.Alloc_failed},
		{"prex mainx lastx", berthv1.Alloc_complete},
	} {
		if got, _ := allocStatus(groupOf(tc.group)); got != tc.want {
			t.Errorf("%s: %v, want %v", tc.group, got, tc.want)
		}
	}
	group := groupOf("main>")
	group[0].state.Phase, group[0].state.Restarts = berthv1.TaskState_waiting, 1
	if got, reason := allocStatus(group); got != berthv1.Alloc_running || reason == "" {
		t.Errorf("waiting to restart: %v, %q", got, reason)
	}
}

// TestRestartsWithinAGroup checks that a task's restart does not affect the others.
func TestRestartsWithinAGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := groupJob(berthv1.Job_service, map[string]any{"run_for": "5s", "exit_code": 1.0})
		job.Groups[0].Restart = restart(2, time.Second, "fail")
		job.Groups[0].TaskNamed("b-proxy").Config = mustStruct(map[string]any{"run_for": "7s"})
		n.assign(complete(1, job, allocOf(job, "a1")))
		n.want("a1", berthv1.Alloc_pending)
		time.Sleep(4 * time.Second)
		n.want("a1", berthv1.Alloc_running)
		time.Sleep(time.Minute)
		u := n.want("a1", berthv1.Alloc_failed)
		restarts := map[string]uint32{}
		for _, st := range u.GetTasks() {
			restarts[st.GetTask()] = st.GetRestarts()
		}
		for name, want := range map[string]uint32{"a-pre": 0, "b-proxy": 2, "main": 2, "c-after": 0, "z-last": 0} {
			if restarts[name] != want {
				t.Errorf("%s was restarted %d times, want %d", name, restarts[name], want)
			}
		}
		if want := `task "main" failed: exit code 1; restart attempts are exhausted`; u.GetStatusReason() != want {
			t.Errorf("%q, want %q", u.GetStatusReason(), want)
		}
	})
}

func TestPrestartIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := groupJob(berthv1.Job_service, nil)
		job.Groups[0].Restart = restart(3, time.Second, "fail")
		job.Groups[0].TaskNamed("a-pre").Config = mustStruct(map[string]any{"run_for": "1s", "exit_code": 1.0})
		n.assign(complete(1, job, allocOf(job, "a1")))
		time.Sleep(time.Minute)
		u := n.want("a1", berthv1.Alloc_failed)
		if got := len(n.driver.started("a1/a-pre")); got != 4 {
			t.Errorf("the prestart task ran %d times, want 4", got)
		}
		if got := len(n.driver.started("a1/main")); got != 0 {
			t.Errorf("the main task ran %d times", got)
		}
		t.Log(u.GetStatusReason())
	})
}

// TestTaskShutdownDelay checks that a task keeps running for its delay, and may exit on its own
// meanwhile.
func TestTaskShutdownDelay(t *testing.T) {
	for name, tc := range map[string]struct {
		config map[string]any
		end    time.Duration // after the stop order
		signal bool
	}{
		"is stopped":             {nil, 4 * time.Second, true},
		"exits during the delay": {map[string]any{"run_for": "12s"}, 2 * time.Second, false},
		"does not wait to":       {map[string]any{"prepare_delay": "1h"}, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				job := jobOf(berthv1.Job_service, map[string]map[string]any{"t": tc.config})
				job.Groups[0].Tasks[0].ShutdownDelay = durationpb.New(4 * time.Second)
				a := allocOf(job, "a1")
				n.assign(complete(1, job, a))
				time.Sleep(10 * time.Second)
				a = a.ShallowCopy()
				a.Desired = berthv1.Alloc_stop
				n.assign(complete(2, job, a))
				if tc.end > 0 {
					time.Sleep(tc.end - time.Millisecond)
					n.want("a1", berthv1.Alloc_running)
				}
				time.Sleep(2 * time.Millisecond)
				n.want("a1", berthv1.Alloc_complete)
				if stops := n.driver.Calls()["Stop"]; (stops > 0) != tc.signal {
					t.Errorf("%d stops", stops)
				}
			})
		})
	}
}
