package record

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type allocs []*berthv1.Alloc

func (allocs) Job(_, _ string) *berthv1.Job                       { return nil }
func (l allocs) AllocsByJob(_, _ string) iter.Seq[*berthv1.Alloc] { return slices.Values(l) }

func TestInterruptedRuns(t *testing.T) {
	const (
		preempted = `desired: evict status: complete`
		requeued  = `desired: stop status: complete desired_reason: "` + slurm.ReasonStoppedByUser + `"`
		lost      = `desired: stop status: lost`
		stopped   = `desired: stop status: complete`
		noRequeue = `slurm {options {no_requeue: true}} `
	)
	for _, c := range []struct {
		job  string
		runs []string
		want string
	}{
		{``, []string{preempted}, "preempted[n0] pending[]Resources"},
		{`held: true slurm {options {hold: true}}`, []string{requeued}, "requeued[n0] pending[]JobHeldUser"},
		{`held: true`, []string{requeued}, "requeued[n0] pending[]JobHeldAdmin"},
		{``, []string{lost, preempted, `status: complete`}, "node_fail[n0]NodeDown preempted[n1] completed[n2]"},
		{`stopped: true`, []string{preempted}, "preempted[n0] cancelled[]"},
		{`stopped: true`, []string{requeued, stopped}, "requeued[n0] cancelled[n1]"},
		{noRequeue, []string{`desired: evict status: running`}, "completing[n0]"},
		{noRequeue, []string{preempted}, "preempted[n0]"},
		{noRequeue + `stopped: true`, []string{preempted}, "preempted[n0]"},
		{noRequeue + `status: dead`, []string{lost}, "node_fail[n0]NodeDown"},
		{noRequeue + `status: dead`, []string{requeued}, "cancelled[n0]"},
	} {
		job := &berthv1.Job{}
		errs := []error{prototext.Unmarshal([]byte(c.job), job)}
		job.Slurm = cmp.Or(job.GetSlurm(), &berthv1.SlurmJob{Options: &berthv1.SlurmOptions{}})
		var state allocs
		for i, text := range c.runs {
			a := &berthv1.Alloc{}
			errs = append(errs, prototext.Unmarshal(fmt.Appendf(nil, `group: "batch" node_name: "n%d" create_revision: %[1]d %s`, i, text), a))
			state = slices.Insert(state, 0, a)
		}
		last := Status(state, job).GetRecords()[0]
		var got []string
		for _, r := range append(last.GetEarlierRuns(), last) {
			got = append(got, fmt.Sprintf("%s%s%s", r.GetState(), r.GetNodes(), r.GetReason()))
		}
		if err := errors.Join(errs...); err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%s %q: got %q, %v", c.job, c.runs, got, err)
		}
	}
}
