package slurm

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// secretOptionsLevel is the feature level of the servers that know salloc and the container options in a job's variables.
const secretOptionsLevel = 5

func (c *invocation) submit(ctx context.Context, r *request, q *berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error) {
	api, err := c.api()
	if err != nil {
		return nil, err
	}
	if err := r.checkServer(ctx, api, q); err != nil {
		return nil, err
	}
	defer c.printWarnings() // before the command waits for the job
	return r.send(q, c.warn, func(q *berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error) {
		return api.Slurm.SubmitSlurmJob(ctx, q)
	})
}

// checkServer refuses the features that have no field in a request, if the server is too old to notice them.
func (r *request) checkServer(ctx context.Context, api *client.Client, q *berthv1.SubmitSlurmJobRequest) error {
	isSalloc := r.GetInteractive() && slices.Index(q.GetSecrets().GetArgs(), stepd.BinDir+"/salloc") == 0
	if !isSalloc && r.containerDir+r.containerEnv == "" {
		return nil
	}
	v, err := api.Status.GetVersion(ctx, &berthv1.GetVersionRequest{})
	if err != nil || v.GetClusterFeatureLevel() >= secretOptionsLevel {
		return err
	}
	return problem.New(problem.Unsupported, "", "salloc, --container-workdir and --container-env need feature level %d, and the cluster is at %d",
		secretOptionsLevel, v.GetClusterFeatureLevel()).WithRemedy("upgrade the servers, then try again")
}

// submitter sends one request to the servers.
type submitter func(*berthv1.SubmitSlurmJobRequest) (*berthv1.SubmitSlurmJobResponse, error)

// send submits a job. If the cluster is too old for a login environment that is only implied, the job runs without it.
func (r *request) send(q *berthv1.SubmitSlurmJobRequest, warn func(string, ...any), call submitter) (*berthv1.SubmitSlurmJobResponse, error) {
	resp, err := r.sendChecked(q, call)
	if !r.impliedLogin || !problem.Is(err, problem.Unsupported) {
		return resp, err
	}
	q = proto.CloneOf(q)
	q.Options.LoginEnvironment = false
	if resp, err = r.sendChecked(q, call); err == nil {
		warn("the job starts without your login environment, because the cluster must be upgraded to load it")
	}
	return resp, err
}

// sendChecked submits a job if its size and its time limit, which only the servers know, suit its options.
func (r *request) sendChecked(q *berthv1.SubmitSlurmJobRequest, call submitter) (*berthv1.SubmitSlurmJobResponse, error) {
	if r.dependsOnLayout() || r.unlimited {
		test := proto.CloneOf(q)
		test.TestOnly = true
		resp, err := call(test)
		if err != nil {
			return nil, err
		}
		if limit := resp.GetSpec().GetMaxRunTime().AsDuration(); r.unlimited && limit > 0 {
			return nil, problem.New(problem.Denied, "--time", "the job needs a time limit, because its project or partition has a default or a maximum").
				WithRemedy("set a finite time, or omit the option to get %s", slurm.FormatTime(limit, true))
		}
		o := resp.GetSpec().GetSlurm().GetOptions()
		if err := r.checkLayout(layout{nodes: o.GetNodes(), tasks: slurm.Tasks(o), gpusPerNode: slurm.GPUsPerNode(o)}); err != nil {
			return nil, err
		}
	}
	return call(q)
}
