package container

import (
	"cmp"
	"context"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/container/internal/spec"
	"github.com/berthd/berth/drivers/internal/grant"
)

// Stats implements drivers.StatsReader.
func (d *Driver) Stats(_ context.Context, id string) (*drivers.Stats, error) {
	c, err := d.lookup(id)
	if err != nil {
		return nil, err
	}
	s, err := c.group.Stats()
	if err != nil {
		return nil, toProblem("read the container's resource usage", err)
	}
	return &drivers.Stats{Time: time.Now(), CPUTime: s.CPUTime, MemoryBytes: s.MemoryBytes, PIDs: s.PIDs}, nil
}

// Update implements drivers.Updater.
func (d *Driver) Update(ctx context.Context, t *drivers.Task) error {
	c, err := d.lookup(t.ID)
	if err != nil {
		return err
	}
	config, err := spec.Decode(t)
	if err != nil {
		return err
	}
	limits := grant.Limits(t, config.GetCpuHardLimit())
	limits.CPUMaxMilli = cmp.Or(uint64(config.GetCpuMaxMilli()), limits.CPUMaxMilli)
	if err = c.group.Set(limits); err == nil && c.record.Sandboxed && !c.record.GVisor {
		err = d.resizeSandbox(ctx, c, limits)
	}
	return toProblem("resize the container", err)
}

// PageOut implements drivers.Pager.
func (d *Driver) PageOut(ctx context.Context, id string, keep uint64) (drivers.Residency, error) {
	c, err := d.lookup(id)
	if err != nil {
		return drivers.Residency{}, err
	}
	return grant.PageOut(ctx, c.group, keep)
}

func (d *Driver) resizeSandbox(ctx context.Context, c *task, limits cgroup.Limits) error {
	client, err := d.daemon.Client(ctx)
	if err != nil {
		return err
	}
	resources := &specs.LinuxResources{}
	sizeSandbox(resources, limits)
	encoded, err := typeurl.MarshalAnyToProto(resources)
	if err != nil {
		return err
	}
	_, err = client.TaskService().Update(ctx, &tasks.UpdateTaskRequest{ContainerID: c.id, Resources: encoded})
	if status.Code(err) == codes.Unimplemented { // gVisor is limited only by the cgroup
		return nil
	}
	return err
}

// sizeSandbox copies the limits into the OCI resources, which a sandboxed runtime uses to size its
// guest. It is not called for runc, so runc leaves the cgroup as the driver configured it.
func sizeSandbox(r *specs.LinuxResources, l cgroup.Limits) {
	r.CPU = &specs.LinuxCPU{Cpus: l.CPUs, Mems: l.Mems}
	if quota := l.QuotaMilli(); quota > 0 {
		const period = 100_000 // microseconds
		r.CPU.Period, r.CPU.Quota = new(uint64(period)), new(int64(quota*period/1000))
	}
	if l.MemoryBytes > 0 {
		r.Memory = &specs.LinuxMemory{Limit: new(int64(l.MemoryBytes))}
	}
}
