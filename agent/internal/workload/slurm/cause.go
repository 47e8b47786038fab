package slurm

import (
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// clockSkew is how far the node's clock may be behind that of the server which enforces the time limit.
const clockSkew = 2 * time.Second

// Stopping records why the job is stopped, for the message in its error file.
func (Hook) Stopping(t *hook.Task) {
	if !applies(t) {
		return
	}
	if cause := stopCause(t.Job, t.Assigned, time.Now()); cause != "" {
		file := filepath.Join(dirOf(t), stepd.CauseFile)
		_ = os.WriteFile(file, []byte(cause), 0o644) // without it, the message has no cause
		_ = os.Chmod(file, 0o644)                    // override the umask
	}
}

// stopCause returns Slurm's name for why an allocation is stopped, or "" for a cancellation.
func stopCause(job *berthv1.Job, a *berthv1.Alloc, now time.Time) string {
	limit := job.GetMaxRunTime().AsDuration()
	switch state := slurm.Interruption(a); {
	case a.TimedOut() || limit > 0 && now.Sub(a.GetCreateTime().AsTime()) >= limit-clockSkew:
		return "TIME LIMIT"
	case state == berthv1.SlurmRecord_preempted:
		return "PREEMPTION"
	case state == berthv1.SlurmRecord_node_fail:
		return "NODE FAILURE"
	case state == berthv1.SlurmRecord_requeued && !job.GetSlurm().GetOptions().GetNoRequeue():
		return "JOB REQUEUE"
	}
	return ""
}
