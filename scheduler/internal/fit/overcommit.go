package fit

import (
	"math"
	"slices"
	"strconv"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// OvercommitMemory makes the VMs of a new request reserve only their guests' memory divided by
// ratio, in addition to QEMU's own. group is the one that the request was compiled from.
func (req *Request) OvercommitMemory(group *berthv1.Group, ratio float64) {
	if ratio <= 1 || req.Stopped {
		return
	}
	for i, t := range group.GetTasks() {
		if group.OvercommitObstacle(t) != "" {
			continue
		}
		guest, task := t.GetResources().GetMemoryMib(), &req.Tasks[i]
		task.overcommitted = guest - uint64(math.Ceil(float64(guest)/ratio))
		task.Memory -= task.overcommitted
		req.Total.Memory -= task.overcommitted
		req.OvercommittedMiB += task.overcommitted
		req.Key += " " + strconv.Itoa(i) + "-" + strconv.FormatUint(task.overcommitted, 10)
	}
}

// InFull returns the request without overcommitted memory, as an input for Resize and Restart.
func (req *Request) InFull() *Request {
	if req.OvercommittedMiB == 0 {
		return req
	}
	full := *req
	full.Tasks = slices.Clone(req.Tasks)
	for i := range full.Tasks {
		task := &full.Tasks[i]
		task.Memory, task.overcommitted = task.Memory+task.overcommitted, 0
	}
	full.Total.Memory, full.OvercommittedMiB, full.Key = req.Total.Memory+req.OvercommittedMiB, 0, req.Key+" in full"
	return &full
}
