package slurm

import (
	"context"
	"fmt"
	"net"
	"os"

	"golang.org/x/net/netutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// These bound the agent's memory that one task can use.
const (
	maxConnections = 32
	maxCalls       = 2
	maxRequest     = 1 << 20
)

// serve listens on the job's socket until the task is dead.
func (h Hook) serve(t *hook.Task) error {
	dir, err := os.Open(dirOf(t))
	if err != nil {
		return err
	}
	defer dir.Close()
	socket := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), slurm.SocketFile) // the real path may be too long
	_ = os.Remove(socket)                                                    // of an earlier agent
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	listener.SetUnlinkOnClose(false)
	if err := os.Chmod(socket, 0o666); err != nil {
		listener.Close()
		return err
	}
	server := grpc.NewServer(grpc.MaxConcurrentStreams(maxCalls), grpc.MaxRecvMsgSize(maxRequest))
	berthv1.RegisterSlurmServiceServer(server, relay{api: h.API, token: slurm.Token(t.Job.GetSlurm(), t.ID), namespace: t.Job.GetNamespace(), user: t.Job.GetUnixUser()})
	berthv1.RegisterStatusServiceServer(server, versionRelay{api: h.API})
	t.Go(func(ctx context.Context) {
		context.AfterFunc(ctx, server.Stop)
		_ = server.Serve(netutil.LimitListener(listener, maxConnections)) // it fails once it is stopped
	})
	return nil
}

// relay forwards calls with the job's token, which takes precedence over the node's certificate.
type relay struct {
	berthv1.UnimplementedSlurmServiceServer
	api              func() (grpc.ClientConnInterface, error)
	token, namespace string
	user             *berthv1.UnixUser
}

func forward[Q, R any](ctx context.Context, r relay, method func(berthv1.SlurmServiceClient, context.Context, Q, ...grpc.CallOption) (*R, error), q Q) (*R, error) {
	conn, err := r.api()
	if err != nil {
		return nil, problem.Wire(err)
	}
	return method(berthv1.NewSlurmServiceClient(conn), metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+r.token), q)
}

func (r relay) SubmitSlurmJob(ctx context.Context, q *berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error) {
	if q.UnixUser = r.user; q.GetNamespace() == "" {
		q.Namespace = r.namespace
	}
	return forward(ctx, r, berthv1.SlurmServiceClient.SubmitSlurmJob, q)
}

func (r relay) ListSlurmJobs(ctx context.Context, q *berthv1.ListSlurmJobsRequest) (*berthv1.ListSlurmJobsResponse, error) {
	return forward(ctx, r, berthv1.SlurmServiceClient.ListSlurmJobs, q)
}

func (r relay) ControlSlurmJob(ctx context.Context, q *berthv1.ControlSlurmJobRequest) (*berthv1.ControlSlurmJobResponse, error) {
	return forward(ctx, r, berthv1.SlurmServiceClient.ControlSlurmJob, q)
}

func (r relay) ListSlurmPartitions(ctx context.Context, q *berthv1.ListSlurmPartitionsRequest) (*berthv1.ListSlurmPartitionsResponse, error) {
	return forward(ctx, r, berthv1.SlurmServiceClient.ListSlurmPartitions, q)
}

// versionRelay tells a job the servers' feature levels, which a client checks before it sends a newer option.
type versionRelay struct {
	berthv1.UnimplementedStatusServiceServer
	api func() (grpc.ClientConnInterface, error)
}

func (r versionRelay) GetVersion(ctx context.Context, q *berthv1.GetVersionRequest) (*berthv1.Version, error) {
	conn, err := r.api()
	if err != nil {
		return nil, problem.Wire(err)
	}
	v, err := berthv1.NewStatusServiceClient(conn).GetVersion(ctx, q)
	if err != nil {
		return nil, err
	}
	return &berthv1.Version{FeatureLevel: v.GetFeatureLevel(), ClusterFeatureLevel: v.GetClusterFeatureLevel()}, nil
}
