package runner

import (
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A snapshot restore undoes the stop of a batch allocation. Only one that had finished its work is
// complete.
func TestUndoneStopIsNoSuccess(t *testing.T) {
	for ranFor, want := range map[time.Duration]berthv1.Alloc_Status{time.Second: berthv1.Alloc_failed, time.Hour: berthv1.Alloc_complete} {
		for _, restartAgent := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				n := newNode(t)
				n.start()
				defer n.end()
				job := jobOf(berthv1.Job_batch, map[string]map[string]any{"t": {"run_for": "1m"}})
				a := allocOf(job, "a1")
				n.assign(complete(5, job, a))
				time.Sleep(ranFor)
				stopped := a.ShallowCopy()
				stopped.Desired, stopped.DesiredReason = berthv1.Alloc_stop, "the job was stopped"
				n.assign(complete(6, job, stopped))
				n.want("a1", berthv1.Alloc_complete)
				if restartAgent {
					n.restart()
				}
				n.assign(complete(7, job, a))
				n.want("a1", want)
			})
		}
	}
}
