package command

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PowerAlloc completes immediately.
func (f *fakeCluster) PowerAlloc(_ context.Context, r *berthv1.PowerAllocRequest) (*berthv1.Alloc, error) {
	a, err := f.alloc(r.GetAllocId())
	if err != nil {
		return nil, err
	}
	off, sequence := r.GetAction() == berthv1.PowerStop, a.GetPower().GetSequence()+1
	a.Power, a.Assignment = &berthv1.Power{Off: off, Sequence: sequence}, &berthv1.Assignment{Stopped: off}
	a.Tasks = []*berthv1.TaskState{{Task: "vm", Phase: berthv1.TaskState_started, Power: &berthv1.TaskPower{Off: off, Sequence: sequence}}}
	return a, nil
}
