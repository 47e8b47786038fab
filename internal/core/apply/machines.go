package apply

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

type machines struct{ *client.Client }

// machineObject counts a machine as ready once it is enrolled, because inspection takes minutes.
func machineObject(m *berthv1.Machine) *Object {
	spec := &berthv1.MachineManifest{Settings: m.GetSpec(), Adopt: m.GetPhase() == berthv1.Machine_adopted}
	o := ready(ID{Kind: "machine", Name: m.GetName()}, spec, m)
	if o.Status = m.GetPhase().String(); m.GetQuarantine() != nil {
		o.Status, o.Reason, o.Ready, o.Failed = "quarantined", m.GetQuarantine().GetProblem().GetReason(), false, true
	}
	return o
}

func (h machines) get(ctx context.Context, id ID) (*Object, error) {
	m, err := h.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: id.Name})
	if err == nil && m.GetName() != id.Name { // a prefix of an ID
		return nil, problem.New(problem.NotFound, "name", "machine %q not found", id.Name)
	}
	return machineObject(m), err
}

func (h machines) list(ctx context.Context, _ string) ([]*Object, error) {
	return collect(machineObject, func(token string) ([]*berthv1.Machine, string, error) {
		r, err := h.Machines.ListMachines(ctx, &berthv1.ListMachinesRequest{PageToken: token})
		return r.GetMachines(), r.GetNextPageToken(), err
	})
}

func (h machines) enroll(ctx context.Context, c *Change, dryRun bool) (*berthv1.Machine, error) {
	m := c.spec.(*berthv1.MachineManifest)
	q := &berthv1.EnrollMachineRequest{Name: c.Name, Spec: m.GetSettings(), Password: m.GetPassword(), Update: c.Live != nil, DryRun: dryRun}
	if m.GetAdopt() && c.Live == nil {
		q.Mode = "adopt"
	}
	return h.Machines.EnrollMachine(ctx, q)
}

func (h machines) plan(ctx context.Context, c *Change, _ *Plan) error {
	settings, live := c.spec.(*berthv1.MachineManifest).GetSettings(), stored[*berthv1.Machine](c.Live).GetSpec()
	if settings.GetTrustOnFirstUse() && settings.GetBmc() == live.GetBmc() { // keep the certificate that was pinned
		settings.TlsFingerprint = cmp.Or(settings.GetTlsFingerprint(), live.GetTlsFingerprint())
	}
	m, err := h.enroll(ctx, c, true)
	if err != nil {
		return err
	}
	var before proto.Message
	if live != nil {
		before = live
	}
	c.Diff = jobspec.DiffMessages(before, m.GetSpec())
	return nil
}

func (h machines) write(ctx context.Context, c *Change) error {
	_, err := h.enroll(ctx, c, false)
	return err
}

func (h machines) delete(ctx context.Context, o *Object) error {
	_, err := h.Machines.DeleteMachine(ctx, &berthv1.DeleteMachineRequest{Machine: stored[*berthv1.Machine](o).GetId()})
	return err
}
