package interactive

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/internal/workload/unixuser"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// run creates a session, or finds the one with the same name, and uses it. If another command creates the
// session at the same time, run finds that one.
func (o *options) run(ctx context.Context, a *cli.App) error {
	return problem.RetryStale(func() error {
		a.Patient.Store(false)
		return o.runOnce(ctx, a)
	})
}

func (o *options) runOnce(ctx context.Context, a *cli.App) error {
	c, err := a.API()
	if err != nil {
		return err
	}
	job, err := o.job(c.Namespace(), func(name string) bool {
		v, _ := c.Volumes.GetVolume(ctx, &berthv1.GetVolumeRequest{Name: name}) // the queue explains a missing volume
		return v.GetSpec().GetShared()
	})
	if err == nil && o.upload {
		err = checkUpload(job.GetGroups()[0].GetDiskMib() << 20)
	}
	if err == nil {
		err = checkDownloads(o.download)
	}
	if err != nil {
		return err
	}
	caller, err := c.Auth.GetCaller(ctx, &berthv1.GetCallerRequest{})
	if err != nil {
		return err
	}
	s := &session{App: a, client: c}
	if o.name != "" {
		if s.job, err = c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: o.name}); err != nil && !problem.Is(err, problem.NotFound) {
			return err
		}
	}
	switch owner := s.job.ChargedUser(); {
	case s.job != nil && s.job.GetSession() == nil:
		return problem.New(problem.Exists, "-name", "job %q exists, and is not a session", o.name).WithRemedy("choose another name")
	case owner != nil && owner.GetId() != "user:"+caller.GetUser().GetId() && owner.GetId() != "token:"+caller.GetToken().GetId():
		p := problem.New(problem.Exists, "-name", "session %q belongs to %s", o.name, ui.OneLine(owner.GetName()))
		switch {
		case s.job.GetRunAsSubmitter():
			return p.WithRemedy("choose another name")
		case hasEnded(s.job):
			return p.WithRemedy("choose another name, or delete the ended session and its logs with: %s %s", problem.Command("berth stop -purge"), o.name)
		}
		return p.WithRemedy("choose another name, or take over its terminal with: %s %s", problem.Command("berth session attach"), o.name)
	case s.job == nil || hasEnded(s.job):
		return s.create(ctx, o, job, caller)
	case o.describes:
		a.Note("Session %s exists, and keeps its command and settings.", o.name)
	}
	return s.use(ctx, o)
}

// create submits a job and uses it. It stops the job unless that has ended or is meant to outlive the client.
func (s *session) create(ctx context.Context, o *options, job *berthv1.Job, caller *berthv1.Caller) error {
	s.Patient.Store(true)
	interrupted := ctx
	if job.GetSession().GetEphemeral() {
		signal.Ignore(syscall.SIGPIPE) // after `| head`, a write must fail instead
		if !signal.Ignored(syscall.SIGHUP) {
			var stop context.CancelFunc
			ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
			defer stop()
		}
	}
	if err := s.register(ctx, o, job, caller); err != nil {
		return err
	}
	err := s.use(ctx, o)
	if !s.exited && (job.GetSession().GetEphemeral() || interrupted.Err() != nil && s.alloc == nil) {
		if stopErr := s.stop(ctx); stopErr != nil {
			s.Note("Cannot stop job %s: %s.", job.GetName(), problem.From(stopErr).Reason)
		} else if interrupted.Err() != nil {
			s.Note("Stopped %s.", job.GetName())
		}
	}
	return err
}

// register submits the job to run with the user's own IDs and directories, or else, where the node pool or the
// account does not allow that, as an ordinary job.
func (s *session) register(ctx context.Context, o *options, job *berthv1.Job, caller *berthv1.Caller) error {
	ctx, cancel := uninterrupted(ctx) // the job could not be stopped without the response
	defer cancel()
	submit := func(job *berthv1.Job) error {
		r, err := s.client.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: job, Check: true, CheckRevision: s.job.GetSpecRevision()})
		if err == nil {
			s.Warn(append(jobspec.FlagWarnings(job.GetGroups()[0].TaskNamed(taskName), o.cpus, o.memory), r.GetWarnings()...))
			s.job, job.Version, job.SpecRevision, s.evaluation = job, r.GetVersion(), r.GetSpecRevision(), r.GetEvaluationId()
		}
		return err
	}
	own := proto.CloneOf(job)
	if caller.GetMode() == "off" && s.sharesDirectories(ctx, cmp.Or(o.pool, "default")) {
		if u, err := unixuser.Local(); err == nil { // root's session is an ordinary job
			own.UnixUser = u
		}
	}
	own.RunAsSubmitter = own.GetUnixUser() != nil || caller.GetUser().GetUnix() != nil
	if s.job != nil && (s.job.GetRunAsSubmitter() || own.GetRunAsSubmitter()) { // a job cannot change its user
		if err := s.purge(ctx); err != nil {
			return err
		}
	}
	if own.GetRunAsSubmitter() {
		if dir, err := os.Getwd(); err == nil && !o.upload {
			startIn(own, dir)
		}
		if err := submit(own); err == nil || !strings.HasSuffix(problem.From(err).Field, "run_as_submitter") {
			return err
		}
	}
	err := submit(job)
	if p := problem.From(err); err != nil && o.image == "" && strings.HasSuffix(p.Field, ".driver") {
		return problem.New(p.Kind, "", "cannot use the node's programs: %s", p.Reason).WithRemedy("choose a container image with -image")
	}
	return err
}

func startIn(job *berthv1.Job, dir string) {
	job.GetGroups()[0].GetTasks()[0].Env[tasktool.StartDirVariable] = literal(dir)
}

// purge deletes the session that last had the name.
func (s *session) purge(ctx context.Context) error {
	name := s.job.GetName()
	_, err := s.client.Jobs.StopJob(ctx, &berthv1.StopJobRequest{Job: name, Purge: true, Check: true, CheckRevision: s.job.GetSpecRevision()})
	for err == nil {
		if _, err = s.client.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name}); err == nil {
			delay.Sleep(ctx, 100*time.Millisecond)
		}
	}
	if !problem.Is(err, problem.NotFound) {
		return fmt.Errorf("deleting the earlier session %s: %w", name, err)
	}
	s.job = nil
	return nil
}

func (s *session) sharesDirectories(ctx context.Context, pool string) bool {
	r, _ := s.client.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: fleetkind.NodePool.Name, Name: pool}) // it need not exist
	return len(fleetkind.NodePool.Spec(r).GetSharedDirectories()) > 0
}
