package runner

import (
	"os"
	"testing"
	"testing/synctest"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestPayloadIsWrittenBeforeStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.start()
		defer n.end()
		job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {"run_for": "1s"}})
		job.Payload, job.Groups[0].Tasks[0].PayloadFile = []byte("data"), "local/payload"
		bad := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {"run_for": "1s"}})
		bad.Name, bad.Groups[0].Tasks[0].PayloadFile = "bad", "../payload"
		as := complete(1, job, allocOf(job, "a1"), allocOf(bad, "a2"))
		as.Jobs = append(as.Jobs, bad)
		n.assign(as)
		n.want("a1", berthv1.Alloc_running)
		if b, err := os.ReadFile(n.driver.task("a1/t").Dirs.Task + "/local/payload"); err != nil || string(b) != "data" {
			t.Errorf("%q, %v", b, err)
		}
		t.Log(n.want("a2", berthv1.Alloc_failed).GetStatusReason())
	})
}
