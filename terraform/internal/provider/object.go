package provider

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const pollInterval = 250 * time.Millisecond

var errUnconfigured = errors.New("the provider's settings depend on values that are not known yet")

// object is the Terraform resource of one kind.
type object struct {
	kind *apply.Kind
	// conn is nil until the provider is configured.
	conn *connection
}

var _ resource.ResourceWithModifyPlan = (*object)(nil)

func root(name string) path.Path { return path.Root(name) }

// report adds err, if any, to the diagnostics, and reports whether it did.
func report(d *diag.Diagnostics, summary string, err error) bool {
	p, ok := err.(*problem.Error) //nolint:errorlint // a wrapper has its own text
	switch {
	case ok && len(p.Causes) > 0:
		for _, cause := range p.Causes {
			report(d, summary, cause)
		}
	case ok && strings.HasPrefix(p.Field, generatedFile):
		d.AddError(summary, (&problem.Error{Reason: p.Reason, Remedy: p.Remedy}).Error())
	case err != nil:
		d.AddError(summary, err.Error())
	}
	return err != nil
}

func (o *object) isJob() bool { return o.kind.Name == "job" }

func (o *object) id(state values) apply.ID {
	namespace := "default"
	if o.conn != nil {
		namespace = o.conn.namespace
	}
	return o.kind.ID(cmp.Or(text(state, "namespace"), namespace), text(state, "name"))
}

func (o *object) Metadata(_ context.Context, q resource.MetadataRequest, r *resource.MetadataResponse) {
	r.TypeName = q.ProviderTypeName + "_" + o.kind.Name
}

func (o *object) Configure(_ context.Context, q resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	if conn, ok := q.ProviderData.(*connection); ok {
		o.conn = conn
		o.kind, _ = conn.Kind(o.kind.Name)
	}
}

func (o *object) ValidateConfig(_ context.Context, q resource.ValidateConfigRequest, r *resource.ValidateConfigResponse) {
	if !q.Config.Raw.IsFullyKnown() {
		return
	}
	config := asValues(plain(q.Config.Raw))
	_, err := o.parse(offline(), config)
	report(&r.Diagnostics, "Invalid "+o.kind.Name, err)
	if config["namespace"] == "" {
		r.Diagnostics.AddAttributeError(root("namespace"), "Invalid namespace", "The namespace is empty. Use null for the provider's namespace.")
	}
	_, err = waitTimeout(config)
	report(&r.Diagnostics, "Invalid wait_timeout", err)
}

func waitTimeout(state values) (time.Duration, error) {
	return time.ParseDuration(cmp.Or(text(state, "wait_timeout"), "5m"))
}

func (o *object) Create(ctx context.Context, q resource.CreateRequest, r *resource.CreateResponse) {
	report(&r.Diagnostics, "Cannot create the "+o.kind.Name, o.write(ctx, q.Plan, &r.State, &r.Diagnostics, true))
}

func (o *object) Update(ctx context.Context, q resource.UpdateRequest, r *resource.UpdateResponse) {
	report(&r.Diagnostics, "Cannot update the "+o.kind.Name, o.write(ctx, q.Plan, &r.State, &r.Diagnostics, false))
}

// ModifyPlan shows the warnings of an update, such as a restart, before it is approved. It reports no
// error, because the update may depend on objects that Terraform has yet to create.
func (o *object) ModifyPlan(ctx context.Context, q resource.ModifyPlanRequest, r *resource.ModifyPlanResponse) {
	if o.conn == nil || q.State.Raw.IsNull() || q.Plan.Raw.IsNull() || q.Plan.Raw.Equal(q.State.Raw) || !q.Config.Raw.IsFullyKnown() {
		return
	}
	if change, err := o.plan(ctx, asValues(plain(q.Plan.Raw)), false); err == nil {
		warn(&r.Diagnostics, change)
	}
}

func warn(d *diag.Diagnostics, change *apply.Change) {
	for _, warning := range change.Warnings {
		d.AddWarning(change.ID.String(), warning)
	}
}

// plan compares a resource's attributes with the cluster. With retry, a failed rollout is a change.
func (o *object) plan(ctx context.Context, state values, retry bool) (*apply.Change, error) {
	change, err := o.parse(o.conn.Cluster, state)
	if err == nil {
		change.Retry, change.Replace = retry, true // Terraform's plan shows what is removed
		change.ReplaceDisks = state["replace_disks"] == true
		_, err = o.conn.Plan(ctx, []*apply.Change{change})
	}
	return change, err
}

// write saves the state as soon as the object is written, so that Terraform knows an object that
// does not become ready.
func (o *object) write(ctx context.Context, planned tfsdk.Plan, saved *tfsdk.State, d *diag.Diagnostics, create bool) error {
	state := asValues(plain(planned.Raw))
	change, err := o.plan(ctx, state, true)
	if err != nil {
		return err
	}
	// A cluster always has scheduler settings, and deleting a job with disks only stops it.
	if create && change.Live != nil && change.Kind != "scheduler" && change.Live.Status != berthv1.JobHealthStopped {
		return problem.New(problem.Conflict, "name", "%s already exists", change.ID).WithRemedy("import it, or choose another name")
	}
	warn(d, change)
	if change.Writes() {
		if err := change.Write(ctx); err != nil {
			return err
		}
	}
	timeout, _ := waitTimeout(state) // see ValidateConfig
	live, err := awaitReady(ctx, change, timeout)
	if err != nil && o.isJob() { // the difference makes the next apply retry, instead of reporting success
		state["spec"] = notReady + text(state, "spec")
	}
	o.save(saved, state, live)
	return err
}

// awaitReady waits as berth apply does, unless the timeout is 0. It returns the object, or nil if it is missing.
func awaitReady(ctx context.Context, change *apply.Change, timeout time.Duration) (live *apply.Object, err error) {
	if timeout > 0 {
		w := &apply.Waiter{Timeout: timeout, OnStatus: func(*apply.Object) {}}
		if live, err = w.Wait(ctx, []*apply.Change{change}); live != nil {
			return live, problem.New(problem.Unavailable, "", "%s is not ready: %s", change.ID, cmp.Or(live.Reason, live.Status))
		}
	}
	if err == nil {
		live, err = change.Current(ctx)
	}
	if problem.Is(err, problem.NotFound) {
		return nil, nil
	}
	return live, err
}

func (o *object) save(saved *tfsdk.State, state values, live *apply.Object) {
	if state["namespace"], state["details"] = o.id(state).Namespace, "{}"; live != nil {
		state["details"] = details(live)
	}
	saved.Raw = typed(saved.Raw.Type(), state)
}

func (o *object) Read(ctx context.Context, q resource.ReadRequest, r *resource.ReadResponse) {
	report(&r.Diagnostics, "Cannot read the "+o.kind.Name, o.read(ctx, asValues(plain(q.State.Raw)), &r.State))
}

func (o *object) read(ctx context.Context, state values, saved *tfsdk.State) error {
	if o.conn == nil {
		return errUnconfigured
	}
	live, err := o.kind.Get(ctx, o.id(state))
	if problem.Is(err, problem.NotFound) {
		saved.RemoveResource(ctx)
		return nil
	} else if err != nil {
		return err
	}
	// The servers' dry run knows the values that they fill in, which are no drift.
	switch change, err := o.plan(ctx, state, false); {
	case problem.Is(err, problem.Unavailable):
		return err
	case o.isJob() && err == nil:
		markDrift(state, change.Diff)
	case o.isJob() && change != nil: // for example, the token may only read
		markDrift(state, localDiff(change, live))
	case state["details"] == nil || err != nil || change.Writes(): // an imported state has no details
		expected, _ := o.parse(o.conn.Cluster, state) // an imported state need not be valid
		if err := o.adopt(state, expected, live); err != nil {
			return err
		}
	}
	o.save(saved, state, live)
	return nil
}

func (o *object) Delete(ctx context.Context, q resource.DeleteRequest, r *resource.DeleteResponse) {
	report(&r.Diagnostics, "Cannot delete the "+o.kind.Name, o.delete(ctx, asValues(plain(q.State.Raw))))
}

// delete waits until the object is gone, because Terraform may create one with the same name next.
func (o *object) delete(ctx context.Context, state values) error {
	if o.kind.Name == "scheduler" {
		return nil
	}
	id := o.id(state)
	live, err := o.kind.Get(ctx, id)
	if err == nil {
		o.conn.mu.Lock()
		err = o.conn.deleter.Delete(ctx, live)
		o.conn.mu.Unlock()
	}
	if problem.Is(err, problem.NotFound) {
		return nil
	} else if err != nil {
		return err
	}
	timeout, _ := waitTimeout(state)
	for deadline := time.Now().Add(timeout); timeout > 0; {
		live, err := o.kind.Get(ctx, id)
		switch {
		case problem.Is(err, problem.NotFound), err == nil && live.Status == berthv1.JobHealthStopped:
			return nil
		case err != nil:
			return err
		case time.Now().After(deadline):
			return problem.New(problem.Unavailable, "", "%s is still being deleted: %s", id, cmp.Or(live.Reason, live.Status))
		}
		if err := delay.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}

// ImportState accepts NAME, or NAMESPACE/NAME for a kind that has namespaces.
func (o *object) ImportState(_ context.Context, q resource.ImportStateRequest, r *resource.ImportStateResponse) {
	state := values{"name": q.ID}
	if namespace, name, ok := strings.Cut(q.ID, "/"); ok && o.kind.Namespaced {
		state = values{"namespace": namespace, "name": name}
	}
	r.State.Raw = typed(r.State.Raw.Type(), state)
}
