package drivers

import "context"

// CapPrefetch is the capability of a Prefetcher.
const CapPrefetch Capability = "prefetch"

// Prefetcher downloads what the next version of a task needs while the current version runs.
type Prefetcher interface {
	// Prefetch fetches the images of task.Config, and does not touch a running task with the same
	// ID. It reports errors and progress as Driver.Prepare does.
	Prefetch(ctx context.Context, task *Task, progress func(string)) error
}
