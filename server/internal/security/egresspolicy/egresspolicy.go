// Package egresspolicy derives what tenants may reach from the cluster's networks, and publishes the result
// in the status of the resource egress_policy. Package egress and the nodes' firewalls enforce it.
package egresspolicy

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// levelPoll is how often the leader of a cluster that is being upgraded checks the feature level.
	levelPoll = time.Second
	// lookupRetry is the delay after the name of a BMC or a storage server did not resolve.
	lookupRetry = time.Minute
)

var kind = securitykind.EgressPolicy

// Feature returns the policy's controller, admission steps and upgrade check.
func Feature(h *feature.Host) feature.Feature {
	exceptions := &exceptionFinder{lookup: net.DefaultResolver.LookupNetIP}
	return feature.Feature{
		Health: feature.HealthSource{OldDefaults: []func(*feature.Report){exceptions.find}},
		Loops:  map[string]func(context.Context){"egress-policy": func(ctx context.Context) { run(ctx, h) }},
		Admission: []feature.Step{
			{Phase: feature.Prepare, On: feature.OpSubmit | feature.OpRevert | feature.OpLaunch, Run: markTenant},
			{Phase: feature.Limit, On: feature.OpSubmit | feature.OpRevert, Run: feature.Refusing(checkPorts)},
		},
	}
}

func run(ctx context.Context, h *feature.Host) {
	names := &resolver{lookup: net.DefaultResolver.LookupNetIP}
	c := controllers.ForKind[*berthv1.EgressPolicy]{
		Kind: kind, Name: kind.Controllers[0],
		Apply: func(ctx context.Context, _ *berthv1.Resource, spec *berthv1.EgressPolicy, status *berthv1.ResourceStatus) (again time.Duration, _ error) {
			n, complete := survey(ctx, h.Store.View(), h.Core.Members(), names)
			status.Details, status.NodeIds = resource.Encode(derive(spec, n)), []string{berthv1.EveryNode}
			if !complete {
				again = lookupRetry
			}
			return again, nil
		},
	}.Controller(h.Leader())
	c.Sources = append(c.Sources, controllers.FeedOf(h.Store, kind.Name, []state.Table{state.TableNodes, state.TableMachines, state.TableResources},
		func(change *state.Change, add func(controller.Key)) {
			if changesNetworks(change) {
				add(controller.Key{Name: kind.FixedName})
			}
		}))
	reconcile := c.Reconcile
	c.Reconcile = func(ctx context.Context, key controller.Key) (time.Duration, error) {
		if view := h.Store.View(); view.Resource(securitykind.EgressPolicyRef()) == nil {
			return create(ctx, h, view)
		}
		return reconcile(ctx, key)
	}
	c.Sources = append(c.Sources, func(ctx context.Context, add func(controller.Key)) {
		controllers.OnChange(h.Store, state.TableTrust)(ctx, func(struct{}) { add(controller.Key{Name: kind.FixedName}) })
	})
	c.Run(ctx)
}

// create stores an empty policy in a secured cluster. An unsecured cluster has no tenants.
func create(ctx context.Context, h *feature.Host, view *state.View) (again time.Duration, _ error) {
	switch {
	case view.Authority() == nil:
		return 0, nil
	case view.FeatureLevel() < kind.Since:
		return levelPoll, nil
	}
	_, err := h.Core.WriteResource(ctx, securitykind.EgressPolicyRef(), &berthv1.EgressPolicy{}, new(uint64(0)), nil)
	if problem.Is(err, problem.Conflict) { // an operator was faster
		return 0, nil
	}
	return 0, err
}

// changesNetworks reports whether a change can affect the result of survey.
func changesNetworks(c *state.Change) bool {
	switch c.Table {
	case state.TableNodes:
		before, _ := c.Before().(*berthv1.Node)
		after, _ := c.Item().(*berthv1.Node)
		return before.GetAddress() != after.GetAddress() || !slices.Equal(before.GetHostAddresses(), after.GetHostAddresses()) ||
			!slices.Equal(before.GetHostNetworks(), after.GetHostNetworks())
	case state.TableMachines:
		before, _ := c.Before().(*berthv1.Machine)
		after, _ := c.Item().(*berthv1.Machine)
		return before.GetSpec().GetBmc() != after.GetSpec().GetBmc()
	}
	return slices.ContainsFunc(surveyedKinds, func(kind string) bool { return strings.HasPrefix(c.Key(), kind+"/") })
}
