package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// floodCallers is the number of concurrent callers of each type: lists, plans, watches and log streams.
const floodCallers = 200

// cmdFlood calls the API without pauses until the script ends: flood CA TOKEN NAMESPACE JOB ALLOC
// It returns once the server has refused a call for the tenant's share.
func cmdFlood(ts *testscript.TestScript, _ bool, args []string) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ts.ReadFile(args[0])))
	c, err := client.New(client.Config{
		Address: ts.Getenv("BERTH_ADDR"), TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, Token: args[1], Namespace: args[2], RetryFor: -1,
	})
	ts.Check(err)
	ctx, cancel := context.WithCancel(context.Background())
	var callers sync.WaitGroup
	ts.Defer(func() { cancel(); callers.Wait(); _ = c.Close() })
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: args[3]})
	ts.Check(err)

	calls := []func() error{
		func() error {
			_, err := c.Allocs.ListAllocs(ctx, &berthv1.ListAllocsRequest{})
			return err
		},
		func() error {
			_, err := c.Jobs.PlanJob(ctx, &berthv1.PlanJobRequest{Job: job})
			return err
		},
		func() error {
			_, err := c.Jobs.ListJobs(ctx, &berthv1.ListJobsRequest{Index: job.GetModifyRevision()})
			return err
		},
		func() error {
			logs, err := c.Allocs.Logs(ctx, &berthv1.LogsRequest{AllocId: args[4], FromStart: true})
			for err == nil {
				_, err = logs.Recv()
			}
			return err
		},
	}
	var refused atomic.Bool
	for i := range floodCallers * len(calls) {
		callers.Go(func() {
			for ctx.Err() == nil {
				if problem.Is(calls[i%len(calls)](), problem.Exhausted) {
					refused.Store(true)
					time.Sleep(100 * time.Millisecond) // the callers share the server's CPUs
				}
			}
		})
	}
	for deadline := time.Now().Add(time.Minute); !refused.Load(); time.Sleep(maxRetryDelay) {
		if time.Now().After(deadline) {
			ts.Fatalf("none of %d callers was refused", floodCallers*len(calls))
		}
	}
}
