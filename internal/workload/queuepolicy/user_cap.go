package queuepolicy

import (
	"fmt"

	"github.com/berthd/berth/scheduler"
)

// UserUsage is an amount of what the caps of a user limit.
type UserUsage struct{ Jobs, CPUMilli, GPUMilli uint64 }

// UserUsageOf returns the usage of a number of jobs that together hold use.
func UserUsageOf(jobs uint64, use scheduler.Use) UserUsage {
	return UserUsage{Jobs: jobs, CPUMilli: use.CPUMilli, GPUMilli: use.DevicesMilli["gpu"]}
}

// UserNeedOf returns the least usage of one instance of a group, without its job. The size of a MIG
// instance is unknown until it is placed, so it counts as the smallest fraction of a GPU.
func UserNeedOf(g *scheduler.Group) UserUsage {
	use := g.LeastUse()
	need := UserUsageOf(0, use)
	need.GPUMilli += min(use.DevicesMilli["mig"], 1)
	return need
}

// Plus returns u plus n times o.
func (u UserUsage) Plus(o UserUsage, n int) UserUsage {
	return UserUsage{u.Jobs + o.Jobs*uint64(n), u.CPUMilli + o.CPUMilli*uint64(n), u.GPUMilli + o.GPUMilli*uint64(n)}
}

// Minus returns u minus o, with no amount below 0.
func (u UserUsage) Minus(o UserUsage) UserUsage {
	return UserUsage{u.Jobs - min(u.Jobs, o.Jobs), u.CPUMilli - min(u.CPUMilli, o.CPUMilli), u.GPUMilli - min(u.GPUMilli, o.GPUMilli)}
}

// UserCap bounds the running batch jobs of each user in a namespace or a node pool. A nil field is unlimited.
type UserCap struct {
	// Namespace or Pool is set, and selects the jobs that count.
	Namespace, Pool  string
	Jobs, CPUs, GPUs *uint32
}

// Covers reports whether a job counts against the cap. A job that may use every pool counts in each.
func (c UserCap) Covers(namespace, pool string) bool {
	if c.Pool != "" {
		return pool == c.Pool || pool == scheduler.AllPools
	}
	return namespace == c.Namespace
}

// Exceeded returns the setting that keeps a user who holds used from starting more, or "". A user above a
// cap may still start what does not add to that amount.
func (c UserCap) Exceeded(used, more UserUsage) string {
	for _, x := range []struct {
		name             string
		limit            *uint32
		unit, used, more uint64
	}{
		{"max_user_jobs", c.Jobs, 1, used.Jobs, more.Jobs},
		{"max_user_gpus", c.GPUs, 1000, used.GPUMilli, more.GPUMilli},
		{"max_user_cpus", c.CPUs, 1000, used.CPUMilli, more.CPUMilli},
	} {
		switch {
		case x.limit == nil || x.more == 0 || x.used+x.more <= uint64(*x.limit)*x.unit:
		case c.Pool != "":
			return fmt.Sprintf("%s = %d in node pool %q", x.name, *x.limit, c.Pool)
		default:
			return fmt.Sprintf("%s = %d in namespace %q", x.name, *x.limit, c.Namespace)
		}
	}
	return ""
}
