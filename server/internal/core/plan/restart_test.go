package plan

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func withImage(image string) func(*berthv1.Job) {
	return func(j *berthv1.Job) {
		t := j.Groups[0].Tasks[0]
		t.Driver, t.Config = "container", &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(image)}}
	}
}

// restartTasks reports that every allocation of web is healthy on its job version, and returns
// how many were updating.
func (c *cluster) restartTasks() (updating int) {
	c.settle(time.Second)
	f := &berthv1.AllocsReported{}
	for _, a := range c.allocs("web") {
		if a.Updating() {
			updating++
		}
		f.Updates = append(f.Updates, &berthv1.AllocStatusUpdate{
			AllocId: a.GetId(), Status: berthv1.Alloc_running,
			Tasks: []*berthv1.TaskState{{Task: "main", Phase: berthv1.TaskState_started, Update: &berthv1.TaskUpdate{AppliedVersion: a.GetJobVersion()}}},
		})
		if u := f.Updates[len(f.Updates)-1]; c.job("web").GetGroups()[0].GetUpdate() != nil {
			u.Health, u.HealthVersion = berthv1.Alloc_healthy, a.GetJobVersion()
		}
	}
	c.must(&berthv1.LogEntry{Fact: &berthv1.LogEntry_AllocsReported{AllocsReported: f}})
	return updating
}

func (c *cluster) containerNode(name string) {
	c.node(name, 8000, 4000, func(n *berthv1.Node) {
		n.Drivers = []*berthv1.DriverInfo{{Name: "container", Healthy: true, Capabilities: []string{"prefetch"}}}
	})
}

func TestImageChangeIsPaced(t *testing.T) {
	for name, kind := range map[string]func(*berthv1.Job){
		"default":  func(*berthv1.Job) {},
		"strategy": func(j *berthv1.Job) { j.Groups[0].Update = &berthv1.UpdateStrategy{MaxParallel: "1"} },
		"stateful": func(j *berthv1.Job) { j.Groups[0].Stateful = &berthv1.Stateful{Order: "ordered"} },
		"system":   func(j *berthv1.Job) { j.Type, j.Groups[0].Count = berthv1.Job_system, nil },
	} {
		withLoop(t, func(c *cluster) {
			for _, node := range []string{"n1", "n2", "n3"} {
				c.containerNode(node)
			}
			c.register(newJob("web", 3, 100, kind, withImage("web:1")))
			c.restartTasks()
			c.settle(time.Second)
			c.register(newJob("web", 3, 100, kind, withImage("web:typo"))) // never applied, and superseded
			c.settle(time.Second)
			c.register(newJob("web", 3, 100, kind, withImage("web:2")))
			for step, want := range []int{1, 1, 1, 0} {
				if got := c.restartTasks(); got != want || len(c.allocs("web")) != 3 {
					t.Errorf("%s, step %d: %d allocations are updating, want %d\n%s", name, step, got, want, c.describe("web"))
				}
			}
		})
	}
}

func TestWhichChangesRestartInPlace(t *testing.T) {
	withLoop(t, func(c *cluster) {
		want := func(text string, change func(*berthv1.Task)) {
			t.Helper()
			job := newJob("web", 1, 100, withImage("web:2"))
			change(job.Groups[0].Tasks[0])
			if got := strings.Join(Rollout(c.store.View(), job, time.Now()), ""); !strings.Contains(got, text) {
				t.Errorf("planned %q, want %q", got, text)
			}
		}
		c.containerNode("n1")
		c.register(newJob("web", 1, 100, withImage("web:1")))
		c.settle(time.Second)
		want("1 replaced (task main has not started)", func(*berthv1.Task) {})
		c.restartTasks()
		want("1 in place (task main restarts)", func(t *berthv1.Task) { t.Env = map[string]string{"A": "b"} })
		want("1 replaced", func(t *berthv1.Task) { t.User = "www" })
		want("cannot change the limits", func(t *berthv1.Task) { t.Resources.MemoryMib = 128 })
	})
}
