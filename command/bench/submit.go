package bench

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Job name prefixes.
const (
	onePrefix   = "one-"
	smallPrefix = "small-"
)

// submitters is the number of concurrent API clients.
const submitters = 16

// submit submits all jobs through all servers.
func (r *run) submit(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(submitters)
	remaining, jobs := r.plane.Allocs, r.plane.Jobs
	for i := range jobs {
		count := remaining / (jobs - i)
		remaining -= count
		group.Go(func() error {
			return r.submitJob(ctx, r.addresses[i%len(r.addresses)], fmt.Sprintf("bench-%06d", i), count)
		})
	}
	return group.Wait()
}

func (r *run) submitJob(ctx context.Context, address, name string, count int, constraints ...*berthv1.Constraint) error {
	conn, err := r.conn(address)
	if err != nil {
		return err
	}
	n := uint32(count)
	job := &berthv1.Job{Name: name, Groups: []*berthv1.Group{{
		Name: "g", Count: &n, DiskMib: 1, Constraints: constraints,
		Tasks: []*berthv1.Task{{Name: "t", Driver: "mock", Resources: &berthv1.Resources{CpuMilli: 10, MemoryMib: 16}}},
	}}}
	now := time.Now()
	r.legs.update(name, func(j *timeline) { j.submitted = now })
	for _, t := range []*tracker{r.placed, r.arrived, r.running, r.small, r.atLeader, r.atFollower} {
		t.recordSubmit(name, now)
	}
	if _, err := berthv1.NewJobServiceClient(conn).RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: job}); err != nil {
		return fmt.Errorf("submitting job %s: %w", name, err)
	}
	return nil
}

func (r *run) conn(address string) (*grpc.ClientConn, error) {
	r.connsMu.Lock()
	defer r.connsMu.Unlock()
	if c := r.conns[address]; c != nil {
		return c, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+address, r.dialOptions...)
	if err != nil {
		return nil, fmt.Errorf("connecting to %s: %w", address, err)
	}
	r.conns[address] = conn
	return conn, nil
}

func (r *run) close() {
	for _, c := range r.conns {
		_ = c.Close()
	}
}

// smallJobInterval is the interval between one-allocation jobs under load.
const smallJobInterval = 50 * time.Millisecond

// submitSmall submits one-allocation jobs concurrently with the large ones, until stop is called.
func (r *run) submitSmall(ctx context.Context, group *errgroup.Group) (stop func()) {
	submitCtx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	group.Go(func() error {
		defer close(done)
		tick := time.NewTicker(smallJobInterval)
		defer tick.Stop()
		for i := 0; ; i++ {
			select {
			case <-submitCtx.Done():
				return nil
			case <-tick.C:
			}
			if err := r.submitJob(submitCtx, r.addresses[i%len(r.addresses)], fmt.Sprintf(smallPrefix+"%05d", i), 1); err != nil && submitCtx.Err() == nil {
				return err
			}
		}
	})
	return func() {
		cancel()
		<-done
	}
}
