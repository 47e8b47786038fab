package vmimport

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// attempts is how often an import tries while the cluster or the source is unavailable.
	attempts = 6
	// reportInterval is the time between reports of progress.
	reportInterval = 250 * time.Millisecond
	// discardWait is how long a failed import waits for the deletion of its VM, which continues.
	discardWait = time.Minute
)

// Observer receives the progress of an import.
type Observer struct {
	// Step announces an activity other than an upload.
	Step func(text string)
	// Disk reports the bytes of a disk that have been read, and those that have been sent. complete is set
	// once the stored disk is verified.
	Disk func(index int, done, sent int64, complete bool)
}

// Interrupted is the error of an import that the same command resumes.
type Interrupted struct{ error }

func (e Interrupted) Unwrap() error { return e.error }

// Check has the cluster validate the plan, and adds its objections to Problems. It changes nothing. done is set if
// the source has already been imported.
func (p *Plan) Check(ctx context.Context, c *client.Client) (done bool) {
	q := proto.CloneOf(p.Request)
	vm, _ := c.VMs.GetVM(ctx, &berthv1.GetVMRequest{Name: q.GetName()}) // usually there is none
	unfinished := vm.GetImportProgress() != nil || vm.GetState() == berthv1.VMDeleting || vm.GetState() == berthv1.VMFailed && vm.GetAllocId() == ""
	if vm.GetOrigin().GetLocation() == q.GetOrigin().GetLocation() && !unfinished {
		if sameContent(vm.GetOrigin(), q.GetOrigin()) && !p.Source.Running {
			return true
		}
		p.refuse(problem.New(problem.Exists, "", "VM %s was imported from an earlier state of the source, or only one of the two imports is a rehearsal", q.GetName()).
			WithRemedy("delete that VM, or use -name"))
	}
	if len(p.Problems) > 0 {
		return false
	}
	q.DryRun = true
	resp, err := c.VMs.ImportVM(ctx, q)
	if cause := problem.From(err); problem.Is(err, problem.Exhausted) && strings.HasSuffix(cause.Field, ".size") { // the source fixes the size
		err = problem.New(cause.Kind, "", "%s", cause.Reason).WithRemedy("choose another pool with -pool, or free space; deleted volumes count until they leave the recycle bin")
	}
	if p.refuse(err); resp.GetResumed() {
		p.note("An unfinished import continues, with %d of %d disks left.", len(resp.GetPendingDisks()), len(q.GetSpec().GetDisks()))
	}
	p.Differences = append(p.Differences, resp.GetWarnings()...)
	return false
}

// Run creates the VM, and uploads its disks. After an error, the VM is deleted unless the error is Interrupted.
func (p *Plan) Run(ctx context.Context, c *client.Client, o Observer) error {
	r, backoff := &run{Plan: p, c: c, Observer: o}, delay.Doubling(2*time.Second, 30*time.Second)
	err := r.attempt(ctx)
	for i := 1; i < attempts && problem.Is(err, problem.Unavailable) && ctx.Err() == nil; i++ {
		o.Step("retrying: " + problem.From(err).Reason)
		delay.Sleep(ctx, backoff.NextBackOff())
		err = r.attempt(ctx)
	}
	if err == nil || r.id == "" {
		return err
	}
	transient := problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Timeout) || problem.Is(err, problem.Unauthenticated)
	if ctx.Err() != nil || problem.Is(err, problem.Canceled) || transient && !r.allOrNothing() || r.discard(ctx) != nil {
		return Interrupted{err}
	}
	return err
}

// run is an import in progress.
type run struct {
	*Plan
	Observer
	c *client.Client
	// id is that of the VM, once it exists.
	id string
}

// allOrNothing reports whether the disks must come from one attempt to be consistent.
func (r *run) allOrNothing() bool { return r.Source.volatile || r.settings.VirtV2V }

func (r *run) attempt(ctx context.Context) error {
	disks := r.Request.GetSpec().GetDisks()
	resp, err := r.c.VMs.ImportVM(ctx, r.Request)
	if problem.Is(err, problem.Exists) && r.id != "" && !slices.Contains([]string{"", berthv1.VMDeleting}, r.state(ctx)) { // only the last answer was lost
		return nil
	} else if err != nil {
		return err
	}
	if r.id = resp.GetId(); r.allOrNothing() && len(resp.GetPendingDisks()) < len(disks) {
		if err := r.discard(ctx); err != nil {
			return err
		}
		if resp, err = r.c.VMs.ImportVM(ctx, r.Request); err != nil {
			return err
		}
		if r.id = resp.GetId(); len(resp.GetPendingDisks()) < len(disks) {
			r.id = "" // the VM is not this command's to delete
			return problem.New(problem.Conflict, "", "another command is importing VM %s", r.Request.GetName())
		}
	}
	ctx, cancel := context.WithCancel(ctx) // aborts the uploads that are not committed
	defer cancel()
	sinks, uploads := make([]sink, len(disks)), []*upload{}
	for i, d := range disks {
		if size := int64(d.GetSizeMib() << 20); slices.Contains(resp.GetPendingDisks(), d.GetName()) {
			u := &upload{run: r, ctx: ctx, index: i, size: size}
			sinks[i], uploads = u, append(uploads, u)
		} else {
			r.Disk(i, size, 0, true)
		}
	}
	if r.Source.Running {
		if err := r.shutDown(ctx, uploads); err != nil {
			return err
		}
	}
	if r.settings.VirtV2V {
		return copyConverted(ctx, r.Source, sinks, r.Step)
	}
	return r.Source.copy(ctx, sinks)
}

// shutDown shuts the source down once the nodes are ready for its disks.
func (r *run) shutDown(ctx context.Context, uploads []*upload) error {
	if r.settings.VirtV2V { // open uploads would time out during the conversion, so others test the nodes
		trial, cancel := context.WithCancel(ctx)
		defer cancel()
		uploads = slices.Clone(uploads)
		for i, u := range uploads {
			uploads[i] = &upload{run: r, ctx: trial, index: u.index}
		}
	}
	r.Step("creating the volumes")
	if err := awaitReady(uploads); err != nil {
		return err
	}
	r.Step("shutting down the source VM")
	err := r.Source.shutdown(ctx)
	r.Source.Running = err != nil
	return err
}

// state returns the state of the VM, or "" if it is gone, is another one, or the cluster does not answer.
func (r *run) state(ctx context.Context) string {
	vm, _ := r.c.VMs.GetVM(ctx, &berthv1.GetVMRequest{Name: r.Request.GetName()})
	if vm.GetOrigin().GetLocation() != r.Request.GetOrigin().GetLocation() {
		return ""
	}
	return vm.GetState()
}

// discard deletes the VM, unless its import has finished.
func (r *run) discard(ctx context.Context) error {
	q := proto.CloneOf(r.Request)
	q.DryRun = true
	vm, err := r.c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: vmkind.VM.Name, Namespace: r.c.Namespace(), Name: q.GetName()})
	if problem.Is(err, problem.NotFound) || vm.GetDeleteTime() != nil {
		return nil
	} else if err != nil {
		return err
	}
	if resp, err := r.c.VMs.ImportVM(ctx, q); problem.Is(err, problem.Exists) || err == nil && resp.GetId() != r.id {
		return nil
	} else if err != nil {
		return err
	}
	_, err = r.c.Resources.DeleteResource(ctx, &berthv1.DeleteResourceRequest{
		Kind: vm.GetKind(), Namespace: vm.GetNamespace(), Name: vm.GetName(), Check: true, CheckRevision: vm.GetSpecRevision(),
	})
	for deadline := time.Now().Add(discardWait); err == nil && r.state(ctx) == berthv1.VMDeleting && time.Now().Before(deadline); {
		delay.Sleep(ctx, reportInterval)
	}
	return err
}
